/** Lines of Interrex's own in a file of the operator's, between two comments. */
import { lstatSync, readFileSync, realpathSync, statSync } from "node:fs";
import { putFile, SetupError, textOf, type Change } from "./changes.ts";

export interface Block {
  /** Completes "Interrex: ...", and tells the block from others in the file. */
  title: string;
  lines: readonly string[];
  /** Where a new block goes: in some files the first line that matches counts, in others the last. */
  place: "first" | "last";
  /** The lines are not shown. */
  isSecret?: boolean;
}

export function withBlock(text: string, { title, lines, place }: Block): string {
  const [begin, end] = [`# Interrex: ${title}\n`, "# Interrex: end\n"];
  const block = `${begin}${lines.join("\n")}\n${end}`;
  const from = text.indexOf(begin);
  const to = from < 0 ? -1 : text.indexOf(end, from);
  if (to >= 0) return text.slice(0, from) + block + text.slice(to + end.length);
  return place === "first" ? block + text : `${text}${text === "" || text.endsWith("\n") ? "" : "\n"}${block}`;
}

/** No change if the file has the block. `fresh`: the owner and mode of a file that is not there yet. */
export function putBlock(path: string, block: Block, fresh = { uid: 0, gid: 0, mode: 0o644 }): Change[] {
  if (block.lines.length === 0 || withBlock(textOf(path) ?? "", block) === textOf(path)) return [];
  const apply = (): void => {
    const link = lstatSync(path, { throwIfNoEntry: false });
    const { uid, gid, mode } = link ? statSync(path) : fresh;
    if (link && link.uid !== 0 && link.uid !== uid)
      throw new SetupError([`${path} is a link to a file of another account: write the lines there yourself`]);
    // Whatever its encoding, the operator's text stays as it is.
    const before = link ? readFileSync(path, "latin1") : "";
    const content = Buffer.from(withBlock(before, block), "latin1");
    putFile({ path: link ? realpathSync(path) : path, content, mode: mode & 0o777, owner: { uid, gid } });
  };
  return [
    { what: `write into ${path}: ${block.title}`, details: block.isSecret === true ? [] : [...block.lines], apply },
  ];
}
