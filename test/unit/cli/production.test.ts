/** The last word of `validate --production`. Spec: VALIDATE-3 */
import { expect, test } from "vitest";
import { renderProduction } from "../../../cli/render/production.ts";

test.each<[boolean, (string | null)[], string]>([
  [true, [null, null], "alpha lacks nothing for production."],
  [false, [null, null], "alpha is not ready for production until the findings above are resolved."],
  [false, [null, "unknown"], "alpha is not known to be ready for production. Not known: backups."],
  [false, ["no-webhook", "unknown"], "alpha still lacks: alerts. Not known: backups."],
])("the production check with ready=%s and missing items %j ends with the verdict: %s", (ready, lacks, verdict) => {
  const items = ["alerts", "backups"].map((topic, index) => ({
    topic,
    lacks: lacks[index] ?? null,
    detail: "",
    commands: [],
    isExcepted: false,
  }));
  expect(renderProduction({ dataservice: "alpha", ready }, items, 100).trimEnd().split("\n").at(-1)).toBe(verdict);
});
