/** Lines of Interrex's own in a file of the operator's, between two comments. */
import { lstatSync, readFileSync, realpathSync, statSync } from "node:fs";
import { putFile, SetupError, textOf, type Change } from "./changes.ts";

export interface Block {
  /** Completes "Interrex: ...", and tells the block from others in the file. */
  title: string;
  lines: readonly string[];
  /** Where a new block goes: in some files the first line that matches counts, in others the last. `next`: below the other blocks. */
  place: "first" | "next" | "last";
  /** The lines are not shown. */
  isSecret?: boolean;
}

const END = "# Interrex: end\n";
const beginOf = (title: string): string => `# Interrex: ${title}\n`;

/** The text before a block, its lines, and the text after it; null if there is no such block. */
function around(text: string, title: string): [before: string, inside: string, after: string] | null {
  const from = text.indexOf(beginOf(title));
  const to = from < 0 ? -1 : text.indexOf(END, from);
  return to < 0
    ? null
    : [text.slice(0, from), text.slice(from + beginOf(title).length, to), text.slice(to + END.length)];
}

export function blockIn(text: string, title: string): string[] {
  return around(text, title)?.[1].split("\n") ?? [];
}

export function withBlock(text: string, { title, lines, place }: Block): string {
  const block = `${beginOf(title)}${lines.join("\n")}\n${END}`;
  const parts = around(text, title);
  if (parts !== null) return parts[0] + block + parts[2];
  if (place === "last") return `${text}${text === "" || text.endsWith("\n") ? "" : "\n"}${block}`;
  const at = place === "next" && text.includes(END) ? text.lastIndexOf(END) + END.length : 0;
  return text.slice(0, at) + block + text.slice(at);
}

export function withoutBlock(text: string, title: string): string {
  return around(text, title)?.toSpliced(1, 1).join("") ?? text;
}

/** Files are edited as Latin-1, which keeps the operator's bytes whatever their encoding. Ours are UTF-8. */
const asBytes = (text: string): string => Buffer.from(text).toString("latin1");

const ROOTS_FILE = { uid: 0, gid: 0, mode: 0o644 };

/** No change if the file has the block. `fresh`: the owner and mode of a file that is not there yet. */
export function putBlock(path: string, block: Block, fresh = ROOTS_FILE): Change[] {
  if (block.lines.length === 0 || withBlock(textOf(path) ?? "", block) === textOf(path)) return [];
  const apply = (): void => edit(path, (text) => withBlock(text, { ...block, lines: block.lines.map(asBytes) }), fresh);
  return [
    { what: `write into ${path}: ${block.title}`, details: block.isSecret === true ? [] : [...block.lines], apply },
  ];
}

/** No change if the file does not have the block. */
export function deleteBlock(path: string, title: string): Change[] {
  if (around(textOf(path) ?? "", title) === null) return [];
  const without = (text: string): string => withoutBlock(text, title);
  return [{ what: `take out of ${path}: ${title}`, details: [], apply: () => edit(path, without, ROOTS_FILE) }];
}

/** Makes a block part of the operator's text. `lines` take the place of its own. No change if the file does not have the block. */
export function dissolveBlock(path: string, title: string, lines?: readonly string[]): Change[] {
  if (around(textOf(path) ?? "", title) === null) return [];
  const plain = (text: string): string => {
    const [before, inside, after] = around(text, title) ?? [text, null, ""];
    return inside === null ? text : before + (lines ? asBytes(`${lines.join("\n")}\n`) : inside) + after;
  };
  return [
    { what: `keep as plain lines of ${path}: ${title}`, details: [], apply: () => edit(path, plain, ROOTS_FILE) },
  ];
}

function edit(path: string, change: (text: string) => string, fresh: typeof ROOTS_FILE): void {
  const link = lstatSync(path, { throwIfNoEntry: false });
  const { uid, gid, mode } = link ? statSync(path) : fresh;
  if (link && link.uid !== 0 && link.uid !== uid)
    throw new SetupError([`${path} is a link to a file of another account: write the lines there yourself`]);
  const content = Buffer.from(change(link ? readFileSync(path, "latin1") : ""), "latin1");
  putFile({ path: link ? realpathSync(path) : path, content, mode: mode & 0o777, owner: { uid, gid } });
}
