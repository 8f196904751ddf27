/**
 * Tags in comments say which rules a piece of code decides, or a test looks at. This finds them, and what each stands at:
 * the declaration, the test or the table's entry below the comment, or the whole file when it is in the file's header.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { lineAt } from "./rules.ts";

const SOURCE = ["agent", "cli", "selfhost", "shared", "worker"];
/** The demo checks what it runs. */
const TESTS = ["scripts/demo", "test"];

export interface Tag {
  rule: string;
  file: string;
  /** Where the tag stands. */
  line: number;
  /** The function, type or test; null for a whole file. */
  name: string | null;
  /** The text of the comment, without comment marks. In the product it gives the reason for the rule. */
  comment: string;
  isTest: boolean;
}

const COMMENT = /^[ \t]*(?:\/\*\*[^]*?\*\/|\/\/.*(?:\n[ \t]*\/\/.*)*)/gm;
const TAG = /\bSpec: ((?:[A-Z]+-|[GL])\d+(?:, (?:[A-Z]+-|[GL])\d+)*)/g;

export function tagsIn(file: string, source: string): Tag[] {
  const isTest = TESTS.some((folder) => file.startsWith(`${folder}/`));
  return [...source.matchAll(COMMENT)].flatMap(({ 0: comment, index }) =>
    [...comment.matchAll(TAG)].flatMap((tag) => {
      const name = nameBelow(source, index, index + comment.length);
      const line = lineAt(source, index + tag.index);
      return (tag[1] ?? "")
        .split(", ")
        .map((rule) => ({ rule, file, line, name, comment: stripMarks(comment), isTest }));
    }),
  );
}

function stripMarks(comment: string): string {
  return comment
    .replace(/\s*\*\/$/, "")
    .replaceAll(/^[ \t]*(?:\/\*\*|\*|\/\/) ?/gm, "")
    .trim();
}

export function readTags(root: string): Tag[] {
  return [...SOURCE, ...TESTS].flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true, encoding: "utf8" })
      .filter((name) => /\.(?:ts|mjs)$/.test(name))
      .toSorted()
      .flatMap((name) => tagsIn(`${folder}/${name}`, readFileSync(join(root, folder, name), "utf8"))),
  );
}

const MODIFIERS = "(?:export |default |declare |abstract |static |override |readonly |async |get )*";
const DECLARATION = new RegExp(String.raw`^${MODIFIERS}(?:function\*?|const|let|class|interface|type) ([\w$]+)`);
const MEMBER = new RegExp(String.raw`^${MODIFIERS}(#?[\w$]+)[?!]?(?:<[^(]*>)?(?:\(| = |: )`);
const ENTRY = /^\[?(["'`])(.*?)\1/;
const TEST = /^(?:test|it|describe)\b/;
/** Behind `test(`, or behind the table of `test.each(...)(`. */
const TITLE = /^\w+\(\s*(["'`])(.*?)\1|\)\(\s*(["'`])(.*?)\3/s;

function nameBelow(source: string, start: number, end: number): string | null {
  const below = source.slice(end).replace(/^\s*(?:\/\/.*\s*)*/, "");
  const isHeader = /^(?:#!.*\n)?$/.test(source.slice(0, start));
  if (isHeader && (/^\n\s*\n/.test(source.slice(end)) || !DECLARATION.test(below))) return null;
  if (TEST.test(below)) {
    const [, , direct, , tabled] = TITLE.exec(below) ?? [];
    return `"${direct ?? tabled ?? ""}"`;
  }
  const entry = ENTRY.exec(below)?.[2];
  if (entry !== undefined) return `"${entry}"`;
  return (DECLARATION.exec(below) ?? MEMBER.exec(below))?.[1] ?? below.split("\n", 1)[0] ?? null;
}
