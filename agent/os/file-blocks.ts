/** Manages blocks of Interrex's lines in the operator's files. Each block lies between two marker comments. */
import { lstatSync, readFileSync, realpathSync, statSync } from "node:fs";
import { putFile, SetupError, readIfExistsForSetup, type Change } from "./file-changes.ts";

export interface FileBlock {
  /** Follows "Interrex: " in the opening marker, and distinguishes the block from others in the file. */
  title: string;
  lines: readonly string[];
  /**
   * Where a new block goes: in some files the first matching line wins, and in others the last. `next` means below the
   * other blocks.
   */
  place: "first" | "next" | "last";
  /** The lines are not shown when the change is described. */
  isSecret?: boolean;
}

const MARK = "# Interrex: ";
/** An editor may have saved the file with CRLF. */
const MARKERS = new RegExp(`${MARK}(.*)\\r?\\n`, "g");
const getEnd = (marker: RegExpExecArray): number => marker.index + marker[0].length;

/**
 * Splits `text` into the part before a block, the block's lines, and the part after it. Returns null if there is no
 * such block. A block whose end marker was deleted is ignored, because it would swallow the operator's lines up to the
 * next end marker.
 */
function splitAtBlock(text: string, title: string): [before: string, inside: string, after: string] | null {
  const markers = [...text.matchAll(MARKERS)];
  const at = markers.findIndex(([, name], index) => name === title && markers[index + 1]?.[1] === "end");
  const [begin, end] = [markers[at], markers[at + 1]];
  if (begin === undefined || end === undefined) return null;
  return [text.slice(0, begin.index), text.slice(getEnd(begin), end.index), text.slice(getEnd(end))];
}

export function getBlockLines(text: string, title: string): string[] {
  return splitAtBlock(text, title)?.[1].split(/\r?\n/) ?? [];
}

export function withBlock(text: string, { title, lines, place }: FileBlock): string {
  const inside = `${lines.join("\n")}\n`;
  const block = `${MARK}${title}\n${inside}${MARK}end\n`;
  const parts = splitAtBlock(text, title);
  if (parts !== null) return parts[1].replaceAll("\r\n", "\n") === inside ? text : parts[0] + block + parts[2];
  if (place === "last") return `${text}${text === "" || text.endsWith("\n") ? "" : "\n"}${block}`;
  const last = [...text.matchAll(MARKERS)].findLast(([, name]) => name === "end");
  const at = place === "next" && last ? getEnd(last) : 0;
  return text.slice(0, at) + block + text.slice(at);
}

export function withoutBlock(text: string, title: string): string {
  return splitAtBlock(text, title)?.toSpliced(1, 1).join("") ?? text;
}

/**
 * Files are edited as Latin-1, which preserves the operator's bytes in any encoding. Interrex's own lines are written
 * as UTF-8.
 */
const asBytes = (text: string): string => Buffer.from(text).toString("latin1");

const ROOT_OWNED = { uid: 0, gid: 0, mode: 0o644 };

/**
 * Returns the change that writes the block into the file, or none if the file already has it. `newFile` has the owner
 * and mode for a file that does not exist yet.
 */
export function putBlock(path: string, block: FileBlock, newFile = ROOT_OWNED): Change[] {
  if (block.lines.length === 0 || withBlock(readIfExistsForSetup(path) ?? "", block) === readIfExistsForSetup(path))
    return [];
  const apply = (): void =>
    edit(path, (text) => withBlock(text, { ...block, lines: block.lines.map(asBytes) }), newFile);
  return [
    { what: `write into ${path}: ${block.title}`, details: block.isSecret === true ? [] : [...block.lines], apply },
  ];
}

/** Returns no change if the file does not have the block. */
export function deleteBlock(path: string, title: string): Change[] {
  if (splitAtBlock(readIfExistsForSetup(path) ?? "", title) === null) return [];
  const without = (text: string): string => withoutBlock(text, title);
  return [{ what: `take out of ${path}: ${title}`, details: [], apply: () => edit(path, without, ROOT_OWNED) }];
}

/**
 * Removes a block's markers, so that its lines become ordinary lines of the operator's file. If `lines` is given, it
 * replaces the block's content. Returns no change if the file does not have the block.
 */
export function dissolveBlock(path: string, title: string, lines?: readonly string[]): Change[] {
  if (splitAtBlock(readIfExistsForSetup(path) ?? "", title) === null) return [];
  const removeMarkers = (text: string): string => {
    const [before, inside, after] = splitAtBlock(text, title) ?? [text, null, ""];
    return inside === null ? text : before + (lines ? asBytes(`${lines.join("\n")}\n`) : inside) + after;
  };
  return [
    {
      what: `keep as plain lines of ${path}: ${title}`,
      details: [],
      apply: () => edit(path, removeMarkers, ROOT_OWNED),
    },
  ];
}

function edit(path: string, change: (text: string) => string, newFile: typeof ROOT_OWNED): void {
  const link = lstatSync(path, { throwIfNoEntry: false });
  const { uid, gid, mode } = link ? statSync(path) : newFile;
  if (link && link.uid !== 0 && link.uid !== uid)
    throw new SetupError([`${path} is a link to a file of another account: write the lines there yourself`]);
  const content = Buffer.from(change(link ? readFileSync(path, "latin1") : ""), "latin1");
  putFile({ path: link ? realpathSync(path) : path, content, mode: mode & 0o777, owner: { uid, gid } });
}
