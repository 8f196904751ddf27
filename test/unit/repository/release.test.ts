/** What a release makes of the changelog. */
import { expect, test } from "vitest";
import { assertNodeIsSecure, readNodeIndex } from "../../../packaging/release/node-notices.ts";
import { datedChangelog } from "../../../packaging/release/version.ts";

const changelog = (newest: string) => `# Changelog\n\n${newest}\n\n## 0.9.0\n\n### Highlights\n- old\n`;

test("the changelog's newest section gets its date, and becomes the release notes", () => {
  const dated = "## 0.10.0 (2027-01-31)\n\n### Highlights\n- new";
  expect(
    datedChangelog(changelog("## 0.10.0 (not released yet)\n\n### Highlights\n- new"), "0.10.0", "2027-01-31"),
  ).toEqual({ text: changelog(dated), notes: `${dated}\n\n` });
});

test.each([
  ["0.11.0", "## 0.10.0 (not released yet)\n### Highlights", 'write a section "## 0.11.0 (not released yet)"'],
  ["0.10.0", "## 0.10.0 (2027-01-01)\n### Highlights", 'begins with "## 0.10.0 (2027-01-01)"'],
  ["0.10.0", "## 0.10.0 (not released yet)\n### Added", 'no "### Highlights"'],
  ["0.8.1", "## 0.8.1 (not released yet)\n### Highlights", "0.9.0 is released already"],
])("the release %s is refused with the changelog %j", (version, newest, message) => {
  expect(() => datedChangelog(changelog(newest), version, "2027-01-31")).toThrow(message);
});

const INDEX = [
  { version: "27.1.0", security: true },
  { version: "27.0.0", security: false },
  { version: "26.16.0", security: false },
  { version: "26.15.1", security: true },
  { version: "26.15.0", security: false },
];

test("a release may accept and carry any Node that has the newest security release of its major version", () => {
  expect(() => assertNodeIsSecure(INDEX, { oldest: "26.15.1", packed: "26.16.0" })).not.toThrow();
});

test.each([
  ["26.15.0", "26.16.0", "26.15.0 lacks the security fixes of 26.15.1: name that in `engines`"],
  ["26.15.1", "27.0.0", "27.0.0 lacks the security fixes of 27.1.0: run the tests"],
  ["26.15.1", "26.17.0", "26.17.0 is not in the list"],
])("a release that accepts Node %s and carries %s is refused", (oldest, packed, message) => {
  expect(() => assertNodeIsSecure(INDEX, { oldest, packed })).toThrow(message);
});

test("a release is refused without Node's list of releases", async () => {
  await expect(readNodeIndex("package.json")).rejects.toThrow(/no list of Node's releases.*--node-index/);
});
