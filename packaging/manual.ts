/** What the manual consists of. Its files keep their paths wherever they are put, so that their links hold. */
import { readdirSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { ROOT, textOf } from "./npm.ts";

const INDEX = "docs/README.md";

function filesIn(folder: string): string[] {
  return readdirSync(join(ROOT, folder), { recursive: true, encoding: "utf8" })
    .filter((name) => /\.(?:md|svg|png|yml|ini|pml)$/.test(name))
    .map((name) => join(folder, name))
    .toSorted();
}

/** The pages, their pictures, and the examples and models that they link to. */
export function manualFiles(): string[] {
  return [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    ...filesIn("docs"),
    ...filesIn("packaging/ansible"),
    ...filesIn("test/model"),
  ];
}

/** The other pages in the folder of a README.md. */
function pagesBeside(readme: string): { title: string; path: string }[] {
  return filesIn(dirname(readme))
    .filter((path) => path !== readme)
    .map((path) => ({ title: /^# (.*)/.exec(textOf(path))?.[1] ?? basename(path), path }));
}

/** The headings and lists of the index, as mdBook's SUMMARY.md. */
export function tableOfContents(): string {
  const entries = textOf(INDEX).split("\n").flatMap(entriesOf);
  return ["[Interrex](README.md)", `[The manual](${INDEX})`, ...entries, ""].join("\n");
}

function entriesOf(line: string): string[] {
  if (line.startsWith("## ")) return ["", line.slice(1), ""];
  const [, item, link] = /^( *- \[.*?\])\((.*?)\)/.exec(line) ?? [];
  if (link === undefined) return [];
  const page = join(dirname(INDEX), link);
  const below = basename(page) === "README.md" ? pagesBeside(page) : [];
  return [`${item}(${page})`, ...below.map(({ title, path }) => `  - [${title}](${path})`)];
}
