import { describe, expect, test } from "vitest";
import { disableStart, enableStart, parseStartMode } from "../../../../agent/tools/setup/starter.ts";

const DEBIANS = "# Automatic startup configuration\n#   auto: automatically start the cluster\n\nauto\n";

describe("Debian's start.conf", () => {
  test.each([
    [DEBIANS, "auto"],
    ["", "auto"],
    ["  manual # by hand\n", "manual"],
    ["# auto\ndisabled\n", "disabled"],
  ])("%j is parsed as the mode %s", (text, word) => {
    expect(parseStartMode(text)).toBe(word);
  });

  test.each([DEBIANS, "manual\n", "# mine\n  manual # by hand\n", "auto"])(
    "with the text %j, starts the server as before once setup's change is undone",
    (text) => {
      const ours = disableStart(text, "pg_ctl start");
      expect(parseStartMode(ours)).toBe("disabled");
      expect(ours).toContain("rex agent remove");
      expect(disableStart(ours, "pg_ctl start")).toBe(ours);
      expect(parseStartMode(enableStart(ours) ?? "")).toBe(parseStartMode(text));
    },
  );

  test("is restored byte for byte if it was Debian's default", () => {
    expect(enableStart(disableStart(DEBIANS, "pg_ctl start"))).toBe(DEBIANS);
  });

  test("is left disabled by the agent's removal if an operator had disabled it, and keeps a start mode that an operator set after setup", () => {
    expect(enableStart("disabled\n")).toBeNull();
    expect(enableStart(disableStart(DEBIANS, "pg_ctl start").replace(/^disabled$/m, "manual"))).toContain("\nmanual\n");
  });
});
