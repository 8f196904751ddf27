/** `npm run -s spec [-- RULE...]`: the rules of docs/internals/spec/, where the code decides each, and what tests it. */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { PAGES, readPages, rulesIn } from "./rules.ts";
import { readTags, type Tag } from "./tags.ts";

const HELP = `npm run -s spec                       every rule, with the code that decides it and its tests
npm run -s spec -- SYNC-1 ID-10       these rules, with their text, and the reasons that the code's comments give
npm run -s spec -- --json [RULE...]   the same as JSON

A comment with "Spec: SYNC-1" puts the function or the test below it into this index; in a file's header, the whole file.`;

const ROOT = join(import.meta.dirname, "../../..");

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { json: { type: "boolean", default: false }, help: { type: "boolean", short: "h", default: false } },
});

if (values.help) console.log(HELP);
else list(positionals.map((id) => id.toUpperCase()));

function list(wanted: string[]): void {
  const rules = [...readPages(ROOT)].flatMap(([file, page]) => rulesIn(file, page));
  const unknown = wanted.filter((id) => !rules.some((rule) => rule.id === id));
  if (unknown.length > 0) {
    console.error(`no such rule: ${unknown.join(", ")}. The guarantees, such as G1, are in ${PAGES}/README.md`);
    process.exitCode = 2;
    return;
  }
  const tags = readTags(ROOT);
  const placesOf = (id: string, isTest: boolean) =>
    tags
      .filter((tag) => tag.rule === id && tag.isTest === isTest)
      .map(({ file, line, name, comment }) => ({ file, line, name, comment }));
  const chosen = rules
    .filter(({ id }) => wanted.length === 0 || wanted.includes(id))
    .map((rule) => ({ rule, code: placesOf(rule.id, false), tests: placesOf(rule.id, true) }));
  if (values.json) {
    console.log(JSON.stringify(chosen, null, 2));
    return;
  }
  for (const { rule, code, tests } of chosen) {
    console.log(`${rule.id}. ${rule.title}  (${rule.file}:${rule.line})`);
    if (wanted.length > 0) console.log(`\n${rule.text}\n`);
    for (const place of code) {
      console.log(`  code   ${lineOf(place)}`);
      if (wanted.length > 0) console.log(`${place.comment.replaceAll(/^(?=.)/gm, " ".repeat(11))}\n`);
    }
    for (const place of tests) console.log(`  tests  ${lineOf(place)}`);
    console.log();
  }
}

function lineOf({ file, line, name }: Pick<Tag, "file" | "line" | "name">): string {
  return `${file}:${line}  ${name ?? "(the whole file)"}`;
}
