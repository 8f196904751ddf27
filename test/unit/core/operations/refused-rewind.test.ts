/** What `ls` tells an operator to type after a rewind was refused. */
import { expect, test } from "vitest";
import { recoveryProblem } from "#shared/core/cluster/problems/member.ts";
import type { MemberRecord } from "#shared/core/cluster/state/state.ts";
import { runningCluster } from "../builders.ts";
import { live, say } from "../living.ts";

// Spec: RECOVER-5
test.each([
  ["rewind-not-possible", "datasource db2 recover"],
  ["rebuild-not-allowed", "datasource db2 provision"],
])("after a rebuild is refused with %s, the first remedy is `%s`, and the setting is named", (agentCode, command) => {
  const cluster = runningCluster();
  say(cluster, "db2", { rebuild: { method: "rewind", hasData: true } });
  live(cluster, 500);
  const { state } = cluster;
  const record = { ...state.durable.members["db2"], state: "failed" } as MemberRecord;
  const failure = { member: "db2", code: "rebuild-refused", detail: "", agentCode } as const;
  const problem = recoveryProblem(state, record, [{ ...failure, endedWallMs: state.live.wallMs }]);
  expect(problem?.commands?.[0]).toBe(command);
  expect(problem?.remedy).toContain('rebuild = "clone"');
});
