/** When a step of a recovery cannot work, the next one is taken or named. Spec: RECOVER-5 */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { POSITION_REFUSED } from "#shared/domain/engines.ts";
import { type Command, UNKNOWN_HEALTH, type ProblemReport, type RebuildMethod } from "#shared/domain/messages.ts";
import { ask, type Cluster, MEMBERS, type PollPatch, position, runningCluster } from "../builders.ts";
import { failing, live, liveUntil, say, serverOf } from "../living.ts";

const DUPLICATE = { code: "replay-failed" as const, detail: "1062 Duplicate entry" };
const REFUSED = { code: "not-streaming" as const, detail: "1236 Got fatal error", names: [POSITION_REFUSED] };

function clusterWith(method: RebuildMethod, ...troubles: ProblemReport[]): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { server: { engine: "mariadb" } });
  say(cluster, "db2", { rebuild: { method, hasData: true }, server: { health: { ...UNKNOWN_HEALTH, troubles } } });
  live(cluster, 500);
  return cluster;
}

/** Recovers db2, which applies nothing until it is cloned. Returns its commands, without repetitions, and the time taken. */
function recover(cluster: Cluster, obey: (command: Command) => PollPatch | undefined = () => undefined) {
  const beganMs = cluster.atMs;
  const commands = new Set<string>();
  const stuck = { position: serverOf(cluster, "db2").position, receiver: { state: "none" } } as const;
  say(cluster, "db2", { server: stuck });
  ask(cluster, { kind: "datasource-shun", member: "db2" });
  live(cluster, 500);
  ask(cluster, { kind: "datasource-recover", member: "db2" });
  liveUntil(cluster, () => cluster.state.durable.operation === null, {
    obey: (host, command) => {
      if (host !== "db2") return undefined;
      commands.add(command.kind);
      if (command.kind === "provision") say(cluster, "db2", { server: { health: UNKNOWN_HEALTH } });
      if (command.kind !== "follow" || commands.has("provision")) return obey(command);
      return { results: [{ id: command.id, op: command.op, outcome: "done", code: "", value: "", detail: "" }] };
    },
  });
  return {
    commands: [...commands],
    tookMs: cluster.atMs - beganMs,
    state: cluster.state.durable.members["db2"]?.state,
  };
}

test.each([DUPLICATE, REFUSED])(
  "a recovery soon clones a member whose attempt to follow the primary fails with $detail",
  (trouble) => {
    const { commands, tookMs, state } = recover(clusterWith("clone", trouble));
    expect([commands, state]).toEqual([["follow", "provision", "start"], "online"]);
    expect(tookMs).toBeLessThan(10_000);
  },
);

test("a recovery fails quickly, and orders no clone, if the member's agent is configured to refuse clones", () => {
  const { commands, tookMs, state } = recover(clusterWith("refuse", DUPLICATE));
  expect([commands, state]).toEqual([["follow"], "failed"]);
  expect(tookMs).toBeLessThan(10_000);
});

test.each([
  ["a refused login", [{ code: "not-streaming" as const, detail: "1045 Access denied" }]],
  ["a full disk", [DUPLICATE, { code: "disk-full" as const, detail: "/var/lib/mysql" }]],
])("a recovery does not clone a member that cannot follow because of %s", (_, troubles) => {
  expect(recover(clusterWith("clone", ...troubles))).toMatchObject({ commands: ["follow"], state: "failed" });
});

test.each(["log-not-kept", "rewind-not-possible", "rewind-failed"])(
  "a rebuild that fails with %s falls back to a clone",
  (code) => {
    const cluster = clusterWith("clone");
    say(cluster, "db2", { server: { position: { ...position("0/3000100"), own: "0-2-11" } } });
    const { commands, state } = recover(cluster, (command) =>
      command.kind === "rebuild" ? failing(command, code) : undefined,
    );
    expect([commands.slice(0, 2), state]).toEqual([["rebuild", "provision"], "online"]);
  },
);

test("after an agent refuses a needed clone, `ls` suggests `provision` and names the setting that allows clones", () => {
  const cluster = clusterWith("refuse", DUPLICATE);
  recover(cluster);
  const failure = { member: "db2", code: "rebuild-refused", detail: "", agentCode: "needs-clone" } as const;
  const problems = listProblems(cluster.state, [{ ...failure, endedWallMs: cluster.state.live.wallMs }]);
  expect(new Set(problems.flatMap(({ commands }) => commands))).toEqual(new Set(["datasource db2 provision"]));
  expect(problems.at(-1)?.remedy).toContain('rebuild = "clone" in /etc/interrex/agent.toml on db2');
});

test("after a refused clone, `ls` suggests `provision` also for a replica that stays ONLINE because it still receives", () => {
  const cluster = clusterWith("refuse");
  say(cluster, "db2", { server: { health: { ...UNKNOWN_HEALTH, troubles: [DUPLICATE] } } });
  live(cluster, 500);
  const failure = { member: "db2", code: "rebuild-refused", detail: "", agentCode: "needs-clone" } as const;
  const failures = [{ ...failure, endedWallMs: cluster.state.live.wallMs }];
  const listCommands = () => listProblems(cluster.state, failures).flatMap(({ commands }) => commands);
  expect(cluster.state.durable.members["db2"]?.state).toBe("online");
  expect(listCommands()).toEqual(["datasource db2 provision"]);
  say(cluster, "db2", { server: { health: UNKNOWN_HEALTH } });
  live(cluster, 500);
  expect(listCommands()).toEqual([]);
});

test("a recovery is not reported as successful while the replica's replay has stopped at an error, even if the replica seems caught up", () => {
  const cluster = clusterWith("refuse", DUPLICATE);
  ask(cluster, { kind: "datasource-recover", member: "db2" });
  live(cluster, 1_000);
  expect(cluster.state.durable.plan).toMatchObject({ kind: "recover", step: { kind: "following" } });
});
