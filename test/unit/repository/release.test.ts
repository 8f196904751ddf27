/** What a release makes of the changelog. */
import { expect, test } from "vitest";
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
