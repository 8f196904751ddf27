import { describe, expect, test } from "vitest";
import { disableStart, enableStart, parseStartMode } from "../../../../agent/tools/setup/starter.ts";

const DEBIANS = "# Automatic startup configuration\n#   auto: automatically start the cluster\n\nauto\n";

describe("who may start a cluster of Debian's", () => {
  test.each([
    [DEBIANS, "auto"],
    ["", "auto"],
    ["  manual # by hand\n", "manual"],
    ["# auto\ndisabled\n", "disabled"],
  ])("%j says %s", (text, word) => {
    expect(parseStartMode(text)).toBe(word);
  });

  test.each([DEBIANS, "manual\n", "# mine\n  manual # by hand\n", "auto"])("%j is the same after all", (text) => {
    const ours = disableStart(text, "pg_ctl start");
    expect(parseStartMode(ours)).toBe("disabled");
    expect(ours).toContain("rex agent remove");
    expect(disableStart(ours, "pg_ctl start")).toBe(ours);
    expect(parseStartMode(enableStart(ours) ?? "")).toBe(parseStartMode(text));
  });

  test("a file of Debian's own is given back to the letter", () => {
    expect(enableStart(disableStart(DEBIANS, "pg_ctl start"))).toBe(DEBIANS);
  });

  test("what somebody else has disabled stays, and so does a word that was written since", () => {
    expect(enableStart("disabled\n")).toBeNull();
    expect(enableStart(disableStart(DEBIANS, "pg_ctl start").replace(/^disabled$/m, "manual"))).toContain("\nmanual\n");
  });
});
