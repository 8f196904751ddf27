/** The default durability follows the number of members that have caught up once and may be promoted. Spec: SYNC-16 */
import { describe, expect, test } from "vitest";
import { computeDefaultPolicy } from "#shared/core/cluster/durability/default.ts";
import { durabilityProblem } from "#shared/core/cluster/problems/dataservice.ts";
import type { HostChange } from "#shared/domain/host-change.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { parseVoucher } from "#shared/domain/voucher.ts";
import {
  ask,
  type Cluster,
  epochOf,
  pass,
  phaseOf,
  position,
  REPLICAS,
  runningCluster,
  send,
  setDurable,
  STOPPED,
} from "../builders.ts";
import { endOf, listen, refusalOf } from "../listening.ts";
import { killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { round, talk } from "../synchronous.ts";

const DEFAULT = { kind: "set-durability", sync: computeDefaultPolicy(1) } as const;
const OBEYING = { usesSyncSets: true };

function durabilityOf({ state }: Cluster): string {
  const { durability, syncPolicy, syncTold } = state.durable;
  return `${durability} ${syncPolicy.onLoss}, ${syncTold["db1"]?.k} of [${syncTold["db1"]?.members.join()}]`;
}

/** Lets db1 write for some seconds. Only `current` keep up, and the others receive slowly. */
function write(cluster: Cluster, current: readonly string[]): void {
  for (let second = 0; second < 8; second += 1) {
    pass(cluster, 1_000);
    const at = (bytes: number) => ({
      server: { position: position(`0/${(0x3000000 + bytes).toString(16).toUpperCase()}`) },
    });
    talk(cluster, "db1", at(cluster.atMs * 0x400));
    for (const name of REPLICAS) talk(cluster, name, at(current.includes(name) ? cluster.atMs * 0x400 : cluster.atMs));
  }
}

/** A running database whose replicas are all far behind, and have never caught up. */
function takenOver(): Cluster {
  const cluster = runningCluster();
  write(cluster, []);
  const members = structuredClone(cluster.state.durable.members);
  for (const record of Object.values(members)) delete record.hasCaughtUp;
  setDurable(cluster, { members });
  ask(cluster, DEFAULT);
  return cluster;
}

function three(): Cluster {
  const cluster = takenOver();
  write(cluster, ["db2", "db3"]);
  return cluster;
}

function stop(cluster: Cluster, ...names: string[]): void {
  for (const name of names) talk(cluster, name, { server: { report: STOPPED } });
  round(cluster);
}

const changeHosts = (cluster: Cluster, change: HostChange) =>
  refusalOf(send(cluster, { kind: "hosts", change, by: "operator" }));

describe("the default durability", () => {
  test("waits for no replica that has never caught up, and does not call that a problem", () => {
    const cluster = takenOver();
    write(cluster, []);
    expect(durabilityOf(cluster)).toBe("sync degrade, 0 of []");
    expect(durabilityProblem(cluster.state)).toBeNull();
  });

  test("comes into force by itself when a replica has caught up, also after a restart of the coordinator", () => {
    const cluster = takenOver();
    restartCoordinator(cluster);
    write(cluster, ["db2"]);
    expect(durabilityOf(cluster)).toBe("sync degrade, 1 of [db2]");
  });

  test("lets a pair's commits continue without the replica", () => {
    const cluster = takenOver();
    write(cluster, ["db2"]);
    talk(cluster, "db2", { server: { report: STOPPED } });
    talk(cluster, "db1");
    expect(durabilityOf(cluster)).toBe("sync degrade, 0 of []");
    expect(durabilityProblem(cluster.state)?.code).toBe("sync-degraded");
  });

  test("lets commits wait from three members on, whatever fails", () => {
    const cluster = three();
    stop(cluster, "db4", "db2", "db3");
    restartCoordinator(cluster);
    round(cluster);
    send(cluster, { kind: "hosts", change: { kind: "replace-member", name: "db3", force: true }, by: "operator" });
    expect(cluster.state.durable.members["db3"]?.state).toBe("offline");
    talk(cluster, "db1");
    expect(durabilityOf(cluster)).toMatch(/^sync block, 1 of/);
  });

  test.each<HostChange>([
    { kind: "remove-member", name: "db3" },
    { kind: "set-member", name: "db3", neverPrimary: true },
  ])("follows an operator's $kind, even while commits wait", (request) => {
    const cluster = three();
    stop(cluster, "db4", "db2", "db3");
    expect(changeHosts(cluster, request)).not.toBe("wrong-state");
    talk(cluster, "db1");
    expect(durabilityOf(cluster)).toBe("sync degrade, 0 of []");
  });

  test("makes no commit wait for a replica that is catching up, even if it was once counted", () => {
    const cluster = three();
    ask(cluster, { kind: "set-durability", sync: null });
    write(cluster, []);
    ask(cluster, DEFAULT);
    write(cluster, []);
    expect(durabilityOf(cluster)).toBe("sync block, 0 of []");
  });

  test("comes into force although a role has opted out", () => {
    const cluster = runningCluster();
    const told = listen(cluster);
    const troubles = [{ code: "commits-do-not-wait" as const, detail: "", breaks: ["G2" as const] }];
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
    round(cluster);
    ask(cluster, DEFAULT);
    write(cluster, REPLICAS);
    expect(durabilityOf(cluster)).toBe("sync block, 1 of [db2,db3,db4]");
    expect(endOf(told, "set-durability")).toBe("succeeded");
  });

  test("brings an old primary back if commits wait for want of a replica", () => {
    const cluster = runningCluster();
    ask(cluster, DEFAULT);
    live(cluster, 5_000, OBEYING);
    killServer(cluster, "db1");
    liveUntil(cluster, () => epochOf(cluster) > 1, OBEYING);
    live(cluster, 20_000, OBEYING);
    expect(cluster.state.durable.members["db1"]?.state).toBe("shunned");
    for (const member of ["db3", "db4"]) ask(cluster, { kind: "datasource-shun", member });
    live(cluster, 20_000, OBEYING);
    expect([phaseOf(cluster), cluster.state.durable.members["db1"]]).toMatchObject([
      { primary: "db2" },
      { state: "online" },
    ]);
  });

  test("is in the voucher, for a coordinator that loses its storage", () => {
    const cluster = three();
    expect(parseVoucher(cluster.polls["db1"]?.mac ?? "").sync).toEqual({ k: 1, onLoss: "block", isDefault: true });
  });
});

test("a durability that an operator has typed does not follow the members", () => {
  const cluster = three();
  ask(cluster, { kind: "set-durability", sync: { k: 1, onLoss: "degrade" } });
  write(cluster, REPLICAS);
  expect(cluster.state.durable.syncPolicy).toEqual({ k: 1, onLoss: "degrade" });
});
