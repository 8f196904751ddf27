/** A repair keeps what may be the only right copy of a row. Spec: REBUILD-2, REBUILD-9 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { ONLY_GTIDS_RESET } from "#shared/domain/loss.ts";
import { type Command, type ProblemReport, UNKNOWN_HEALTH, type RebuildMethod } from "#shared/domain/messages.ts";
import { ask, type Cluster, MEMBERS, position, runningCluster, setDurable, STOPPED } from "../builders.ts";
import { type Fault, further, killServer, live, liveUntil, restartCoordinator, say, serverOf } from "../living.ts";

const DUPLICATE = "1062 Could not execute Write_rows_v1 event on table shop.orders; Duplicate entry 'secret'";
const DAMAGED = { server: { isDamaged: true, report: STOPPED } };

const lossOf = ({ state }: Cluster) => listProblems(state).find(({ code }) => code === "writes-lost");
const withTroubles = (...troubles: ProblemReport[]) => ({ server: { health: { ...UNKNOWN_HEALTH, troubles } } });
const stoppedAt = (detail: string) => withTroubles({ code: "replay-failed", detail });

function binlogCluster(): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { server: { engine: "mariadb" } });
  return cluster;
}

function allow(cluster: Cluster, method: RebuildMethod = "clone"): Cluster {
  for (const host of MEMBERS) say(cluster, host, { rebuild: { method, hasData: true } });
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRebuild: true } });
  return cluster;
}

/** Lives until the member is ONLINE with new data, and returns the command that replaced its old data. */
function untilReplaced(cluster: Cluster, name: string, obey: Fault["obey"] = () => undefined): Command | undefined {
  let copy: Command | undefined;
  liveUntil(cluster, () => copy !== undefined && cluster.state.durable.members[name]?.state === "online", {
    obey: (host, command) => {
      if (host !== name || (command.kind !== "provision" && command.kind !== "rebuild")) return undefined;
      copy = command;
      say(cluster, name, withTroubles());
      return obey(host, command);
    },
  });
  return copy;
}

function expectHeld(cluster: Cluster, name: string, isHeld = true): void {
  const { incarnation } = cluster.polls[name] ?? {};
  expect(untilReplaced(cluster, name)).toMatchObject({ automatic: { incarnation, held: isHeld ? [incarnation] : [] } });
  expect(lossOf(cluster)?.member).toBe(isHeld ? name : undefined);
}

test.each([
  [DUPLICATE, true],
  ["1032 Can't find record in 'orders'", true],
  ["1146 Table 'shop.orders' doesn't exist", true],
  ["1050 Table 'orders' already exists", true],
  ["1452 Cannot add or update a child row", true],
  ["1594 Relay log read failure", false],
  ["1205 Lock wait timeout exceeded", false],
])("an automatic clone holds the data of a replica that has stopped at `%s`: %s", (error, isHeld) => {
  const cluster = allow(binlogCluster());
  say(cluster, "db2", stoppedAt(error));
  expectHeld(cluster, "db2", isHeld);
});

test("the report of a conflict names its table and the old data, quotes no row, and lasts until it is acknowledged", () => {
  const cluster = allow(binlogCluster());
  const { incarnation = "" } = cluster.polls["db2"] ?? {};
  say(cluster, "db2", stoppedAt(DUPLICATE));
  untilReplaced(cluster, "db2");
  const losses = [{ incarnation, wallMs: 0, paths: ["/my data.replaced-20260314T021007000Z", "/kept/log"] }];
  say(cluster, "db2", { rebuild: { method: "clone", hasData: true, losses } });
  restartCoordinator(cluster);
  live(cluster, 3_000);
  expect(lossOf(cluster)).toMatchObject({
    detail: expect.stringMatching(/right copy: its replication stopped at error 1062 on table shop.orders.$/),
    remedy: expect.stringContaining("run `rex agent inspect '/my data.replaced-20260314T021007000Z'` on"),
    commands: ["datasource db2 acknowledge"],
  });
  ask(cluster, { kind: "datasource-acknowledge", member: "db2" });
  live(cluster, 500);
  expect(lossOf(cluster)).toBeUndefined();
  say(cluster, "db2", DAMAGED);
  expectHeld(cluster, "db2", false);
});

test("a conflict is remembered if the server no longer reports it, and is cloned for another reason", () => {
  const cluster = binlogCluster();
  say(cluster, "db2", stoppedAt(DUPLICATE));
  live(cluster, 500);
  say(cluster, "db2", withTroubles());
  restartCoordinator(cluster);
  live(cluster, 3_000);
  expect(lossOf(cluster)).toBeUndefined();
  say(allow(cluster), "db2", DAMAGED);
  expectHeld(cluster, "db2");
});

test("a conflict outlasts a reset of the member's GTIDs, which keeps its rows in place", () => {
  const cluster = binlogCluster();
  say(cluster, "db2", stoppedAt(DUPLICATE));
  live(cluster, 500);
  say(allow(cluster), "db2", { server: { position: { ...position("0/3000100"), own: "0-2-11" } } });
  untilReplaced(cluster, "db2", (_, { id, op }) => ({
    results: [{ id, op, outcome: "done", code: "", value: "reset", detail: ONLY_GTIDS_RESET }],
    incarnation: "reset",
    server: { position: serverOf(cluster, "db1").position, receiver: { state: "none" } },
  }));
  expect(lossOf(cluster)).toBeUndefined();
  say(cluster, "db2", DAMAGED);
  expectHeld(cluster, "db2");
});

test("an operator's `provision` of a member that has stopped at a conflict is reported too", () => {
  const cluster = binlogCluster();
  say(cluster, "db2", { ...stoppedAt(DUPLICATE) });
  live(cluster, 500);
  ask(cluster, { kind: "datasource-provision", member: "db2", from: null });
  untilReplaced(cluster, "db2");
  expect(lossOf(cluster)?.detail).toContain("error 1062");
});

test("the data of the other members is held after a replica that had a replication filter was promoted", () => {
  const cluster = binlogCluster();
  for (const name of MEMBERS.slice(1)) say(cluster, name, withTroubles({ code: "was-filtered", detail: "" }));
  live(cluster, 500);
  killServer(cluster, "db1");
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
  say(allow(cluster), "db1", DAMAGED);
  expectHeld(cluster, "db1");
});

test("data is held if a failover has found that its log may lack commits, even if the logs agree", () => {
  const cluster = allow(binlogCluster());
  const { members } = cluster.state.durable;
  const { incarnation = "" } = cluster.polls["db2"] ?? {};
  const lostWrites = [{ incarnation, amount: null, wallMs: 0, foundBy: "failover" as const, cause: "it had no log" }];
  setDurable(cluster, { members: { ...members, db2: { ...members["db2"]!, lostWrites } } });
  say(cluster, "db2", DAMAGED);
  expectHeld(cluster, "db2");
});

/** PostgreSQL's db2 has replaced db1, which has acknowledged commits of its own. The durability is `sync`. */
function withOwnCommits(): Cluster {
  const cluster = runningCluster();
  killServer(cluster, "db1");
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
  const own = serverOf(cluster, "db1").position;
  say(cluster, "db1", { server: { position: own && { ...own, lsn: further(own.lsn, 0x1000) } } });
  setDurable(cluster, { durability: "sync" });
  live(cluster, 500);
  return cluster;
}

test("pg_rewind overwrites rows that only its member may have only after an operator has acknowledged their loss", () => {
  const cluster = allow(withOwnCommits(), "rewind");
  live(cluster, 10_000);
  expect(listProblems(cluster.state).map(({ facts }) => facts["autoRebuild"])).toContain("own-rows");
  ask(cluster, { kind: "datasource-acknowledge", member: "db1" });
  expect(untilReplaced(cluster, "db1")).toMatchObject({ kind: "rebuild" });
});

test("a clone that does not fit gives no way to pg_rewind if only its member may have some rows", () => {
  const copy = untilReplaced(allow(withOwnCommits()), "db1");
  expect(copy).toMatchObject({ kind: "rebuild" });
  expect(copy).not.toHaveProperty("inPlace");
});
