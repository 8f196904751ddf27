/** The rules of docs/internals/spec/, as its pages state them. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

export const PAGES = "docs/internals/spec";

export interface Rule {
  id: string;
  title: string;
  /** What stands below its heading. */
  text: string;
  file: string;
  line: number;
}

/** A rule is a heading of the third level, `### SYNC-1. Its title`, with all that follows until the next heading. */
export function rulesIn(file: string, page: string): Rule[] {
  const headings = [...page.matchAll(/^#{1,3} .*$/gm)];
  return headings.flatMap((heading, index) => {
    const [, id, title] = /^### ([A-Z]+-\d+)\. (.*)$/.exec(heading[0]) ?? [];
    if (id === undefined || title === undefined) return [];
    const text = page.slice(heading.index + heading[0].length, headings[index + 1]?.index).trim();
    return [{ id, title, text, file, line: lineAt(page, heading.index) }];
  });
}

/** The guarantees are rows of a table: `| G1 | What is guaranteed | ...`. They are kept by rules, and have no tags of their own. */
export function guaranteesIn(page: string): string[] {
  return [...page.matchAll(/^\| ([GL]\d) \|/gm)].map(([, id = ""]) => id);
}

/** All pages by their paths. */
export function readPages(root: string): Map<string, string> {
  const names = readdirSync(join(root, PAGES)).filter((name) => name.endsWith(".md"));
  return new Map(names.map((name) => [`${PAGES}/${name}`, readFileSync(join(root, PAGES, name), "utf8")]));
}

export function lineAt(text: string, index: number): number {
  return text.slice(0, index).split("\n").length;
}
