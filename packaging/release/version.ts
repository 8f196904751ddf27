/** Writes a release's version and date into a checkout. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CannotPackage, run } from "../run.ts";

/** The changelog with the date of this version, and that version's section. Throws `CannotPackage` unless it is ready. */
export function datedChangelog(changelog: string, version: string, date: string): { text: string; notes: string } {
  const [title = "", newest = "", ...older] = changelog.split(/^(?=## )/m);
  const heading = `## ${version} (not released yet)`;
  if (!newest.startsWith(heading))
    throw new CannotPackage(
      `CHANGELOG.md begins with "${newest.split(/\r?\n/)[0]}": write a section "${heading}" first`,
    );
  if (!/^### Highlights/m.test(newest))
    throw new CannotPackage(`CHANGELOG.md has no "### Highlights" for ${version}: write them`);
  const last = /^## (\S+)/.exec(older[0] ?? "")?.[1] ?? "";
  if (version.localeCompare(last, "en", { numeric: true }) <= 0)
    throw new CannotPackage(`${last} is released already: give a higher version than ${version}`);
  const notes = newest.replace(heading, `## ${version} (${date})`);
  return { text: [title, notes, ...older].join(""), notes };
}

export function setVersion(checkout: string, version: string): void {
  run("npm", ["version", version, "--no-git-tag-version", "--allow-same-version", "--ignore-scripts"], checkout);
  replaceIn(join(checkout, "shared/domain/version.ts"), /(?<=^export const RELEASE = ")[^"]+/m, version);
}

export function replaceIn(path: string, pattern: RegExp, replacement: string): void {
  const text = readFileSync(path, "utf8");
  if (!pattern.test(text)) throw new CannotPackage(`nothing in ${path} matches ${pattern}: correct packaging/release/`);
  writeFileSync(path, text.replace(pattern, replacement));
}
