/** What the console and the page say of a watched dataservice. Spec: TRIAL-2 */
import { expect, it } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { PLAIN_LS, renderLs } from "../../../cli/render/ls.ts";
import { renderStatusNotes } from "../../../cli/render/problems.ts";
import { computeWriteVerdict } from "../../../worker/web/verdict.ts";
import { RECOVERED } from "./statuses.ts";

const WATCH: NonNullable<Status["watch"]> = {
  writable: ["db1"],
  managers: ["db1", "db2"].map((member) => ({ member, state: "acting", name: "Patroni" })),
  losses: 2,
  lacks: [{ member: "db1", code: "other-manager", detail: "", remedy: "" }],
};
const WATCHED: Status = { ...RECOVERED, founded: false, primary: "db1", watch: WATCH };

it("in watch mode, `ls` shows WATCHING instead of a policy, and names the other manager", () => {
  expect(renderLs(WATCHED, PLAIN_LS)).toMatch(/^COORDINATOR\[[^:]+:WATCHING:ONLINE\]/);
  expect(renderStatusNotes(WATCHED, Infinity).trim()).toBe(
    `Interrex only watches ${WATCHED.dataservice}, beside Patroni (acting): nothing fails over, and connectors are shut. The primary was lost or moved 2 times: \`events --kind watch\`. \`validate\` lists what \`adopt\` still lacks.`,
  );
});

it("in watch mode, the status page is never green", () => {
  expect(computeWriteVerdict(WATCHED)).toEqual({ tone: "busy", headline: "Only watching: db1 is the primary" });
  const problems = [
    { member: null, code: "several-writable" as const, severity: "critical" as const, detail: "", remedy: "" },
  ];
  expect(
    computeWriteVerdict({ ...WATCHED, primary: null, problems, watch: { ...WATCH, writable: ["db1", "db2"] } }),
  ).toEqual({
    tone: "bad",
    headline: "Only watching: db1 and db2 accept writes",
  });
});
