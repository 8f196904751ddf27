/** The former primary of a switch takes longer to start than a replica may stand still. Spec: SWITCH-7 */
import { expect, test } from "vitest";
import { ask, IN_RECOVERY, poll, runningCluster } from "../builders.ts";
import { further, type Fault, live, liveUntil, say, serverOf } from "../living.ts";

test.each([
  ["ONLINE if it catches up", true, "online"],
  ["FAILED later if it receives nothing", false, "failed"],
])("a former primary whose server was slow to start after a switch becomes %s", (_, catchesUp, end) => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const { silentMs } = cluster.state.durable.settings;
  const stateOfFormer = () => cluster.state.durable.members["db1"]?.state;
  const slow: Fault = {
    obey: (host, { kind }) => {
      if (host !== "db1" || (kind !== "start" && kind !== "follow")) return undefined;
      return { server: { report: { state: "starting" } } };
    },
  };
  ask(cluster, { kind: "switch", to: "db2" });
  liveUntil(cluster, () => serverOf(cluster, "db1").report.state === "starting", slow);
  live(cluster, silentMs + 2_000, slow);
  // Its stream is up, and has brought nothing yet.
  const { position } = serverOf(cluster, "db2");
  say(cluster, "db2", { server: { position: position && { ...position, lsn: further(position.lsn, 0x100) } } });
  const behind = serverOf(cluster, "db1");
  const streaming = { ...behind, report: IN_RECOVERY, receiver: { state: "streaming", upstream: "db2" } } as const;
  const liveBehind = (ms: number) => {
    for (let left = ms; left > 0; left -= 50) {
      live(cluster, 50, { silent: ["db1"] });
      poll(cluster, "db1", { server: streaming });
    }
  };
  liveBehind(1_000);
  expect([cluster.state.durable.plan, stateOfFormer()]).toEqual([null, "online"]);
  if (catchesUp) live(cluster, 2 * silentMs);
  else liveBehind(2 * silentMs);
  expect(stateOfFormer()).toBe(end);
});
