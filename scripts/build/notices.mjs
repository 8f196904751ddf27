/**
 * Writes dist/NOTICES: the licence of every package that has code in a bundle. The bundles must have been made. Plain JavaScript:
 * `node scripts/build/notices.mjs`.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "../bundled.mjs";
import { INPUTS, writeWhole } from "./options.mjs";

const lists = readdirSync(INPUTS).filter((name) => name.endsWith(".json"));
const folders = new Set(lists.flatMap((name) => JSON.parse(readFileSync(join(INPUTS, name), "utf8"))));
const notices = new Set(
  [...folders].map((folder) => noticeOf(join(ROOT, folder))).toSorted((a, b) => (a < b ? -1 : 1)),
);
const head = "The bundles of Interrex contain the following software.\n";
writeWhole(join(ROOT, "dist", "NOTICES"), [head, ...notices].join(`\n${"=".repeat(80)}\n`));

function noticeOf(folder) {
  const read = (file) => readFileSync(join(folder, file), "utf8").trim();
  const { name, version, license, author, repository } = JSON.parse(read("package.json"));
  const files = readdirSync(folder).toSorted();
  const own = files.filter((file) => /^(?:licen[cs]e|copying|notice)/i.test(file)).map(read);
  const inReadme = files
    .filter((file) => /^readme/i.test(file))
    .flatMap((file) => /^#+ *licen[cs]e\b[^]*copyright[^]*/im.exec(read(file)) ?? []);
  if (license === undefined && own.length === 0) throw new Error(`${folder} names no licence: it cannot be bundled`);
  const origin = [author?.name ?? author, repository?.url ?? repository].filter(Boolean).join(", ");
  const text = (own.length > 0 ? own : inReadme).join("\n\n") || `Its package has no text of the licence. By ${origin}`;
  return `${name} ${version}${license ? ` (${license})` : ""}\n\n${text}\n`;
}
