/** Failovers and switches as the page tells them, from events that real dataservices have recorded. */
import { readFileSync } from "node:fs";
import { describe, expect, it } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { successionsOf } from "../../worker/web/successions.ts";

const RECORDED = new URL("../fixtures/released/1/api.json", import.meta.url);
const { dataservices } = JSON.parse(readFileSync(RECORDED, "utf8")) as { dataservices: { events: EventLine[] }[] };
const histories = dataservices.map(({ events }) => successionsOf(events));

function told(id: number, wallMs: number, kind: string, data: EventLine["data"]): EventLine {
  return { id, wallMs, kind, data };
}

describe("a succession", () => {
  it("is none while the first primary continues", () => {
    expect(histories[0]).toEqual([]);
  });

  it("of a dead server counts from the end of its reign to the first write of the next", () => {
    const [failover] = histories[3] ?? [];
    expect(failover).toMatchObject({
      kind: "failover",
      from: "db1",
      to: "db2",
      state: "completed",
      withoutPrimaryMs: 241,
    });
    expect(failover?.steps.map(({ atMs, text }) => `${atMs} ${text}`)).toEqual([
      "0 db1 can no longer write: confirmed by its agent",
      "0 db1 is replaced: its server has died",
      "0 Replicas are compared: db2, db3",
      "0 db2 fetches the last changes from db1",
      "89 db2 has the last changes: 64232 bytes",
      "89 db2 is chosen",
      "89 db2 is promoted, in epoch 2",
      "241 db2 accepts writes",
      "241 The failover is complete",
    ]);
  });

  it("by a switch counts from the end of the sessions", () => {
    const [move, ...others] = histories[2] ?? [];
    expect(others).toEqual([]);
    expect(move).toMatchObject({ kind: "switch", from: "db1", to: "db2", state: "completed", withoutPrimaryMs: 289 });
    expect(move?.steps.map(({ writes, text }) => `${writes}: ${text}`)).toEqual([
      "possible: admin asks for a switch",
      "possible: db2 is chosen",
      "possible: New connections wait",
      "impossible: Sessions on db1 are ended",
      "impossible: The successor receives the last transactions",
      "impossible: db1 can no longer write: confirmed by its agent",
      "impossible: db2 is promoted, in epoch 2",
      "possible: db2 accepts writes",
      "possible: The old primary is back as a replica",
    ]);
  });

  it("of a silent host counts from when it was heard last, and says that this is the most", () => {
    const [failover] = successionsOf([
      told(1, 10_000, "reign-ended", { member: "db1", proof: "expired", silentMs: 6_000 }),
      told(2, 10_000, "failover-started", { deposed: "db1", cause: "agent-silent" }),
      told(3, 10_200, "primary-opened", { member: "db2" }),
    ]);
    expect(failover).toMatchObject({ beganWallMs: 4_000, withoutPrimaryMs: 6_200, isAtMost: true });
    expect(failover?.steps.map(({ atMs, text, writes }) => `${atMs} ${text} ${writes}`)).toEqual([
      "0 db1 reports for the last time unknown",
      "6000 db1 can no longer write: its lease has expired impossible",
      "6000 db1 is replaced: its host is silent impossible",
      "6200 db2 accepts writes possible",
    ]);
  });

  it("that an operator asks for counts from the failure, not from the command", () => {
    const [failover] = successionsOf([
      told(1, 1_000, "primary-opened", { member: "db1" }),
      told(2, 10_000, "reign-ended", { member: "db1", proof: "released", silentMs: 0 }),
      told(3, 23_000, "operator-command", { command: "failover", by: "admin" }),
      told(4, 23_000, "failover-started", { deposed: "db1", cause: "retry" }),
      told(5, 23_300, "primary-opened", { member: "db2" }),
      told(6, 23_300, "failover-completed", {}),
    ]);
    expect(failover).toMatchObject({ kind: "failover", from: "db1", to: "db2", withoutPrimaryMs: 13_300 });
  });

  it("by a rolling restart is a switch", () => {
    const found = successionsOf([
      told(1, 1_000, "primary-opened", { member: "db1" }),
      told(2, 2_000, "operator-command", { command: "restart", by: "admin" }),
      told(3, 5_000, "savepoint-created", { operation: "switch" }),
      told(4, 5_010, "sessions-purging", { member: "db1" }),
      told(5, 5_100, "reign-ended", { member: "db1", proof: "released", silentMs: 0 }),
      told(6, 5_100, "failover-started", { deposed: "db1", cause: "switch" }),
      told(7, 5_300, "primary-opened", { member: "db2" }),
      told(8, 5_600, "switch-completed", {}),
    ]);
    expect(found).toHaveLength(1);
    expect(found[0]).toMatchObject({
      kind: "switch",
      from: "db1",
      to: "db2",
      withoutPrimaryMs: 290,
      state: "completed",
    });
  });

  it("counts what MariaDB's log lacks in transactions", () => {
    const [failover] = successionsOf([
      told(1, 1_000, "failover-started", { deposed: "db1", cause: "server-died" }),
      told(2, 1_010, "tail-salvaged", { member: "db2", from: "db1", bytes: 3, unit: "transactions" }),
      told(3, 1_020, "tail-lost", { member: "db2", from: "db1", bytes: 2, unit: "transactions", code: "not-in-time" }),
    ]);
    expect(failover?.steps.slice(1).map(({ text }) => text)).toEqual([
      "db2 has the last changes: 3 transactions",
      "db2 continues without the last 2 transactions",
    ]);
  });

  it("during which the clock was set back takes no negative time", () => {
    const [failover] = successionsOf([
      told(1, 9_000_000, "reign-ended", { member: "db1", proof: "released", silentMs: 0 }),
      told(2, 9_000_000, "failover-started", { deposed: "db1", cause: "server-died" }),
      told(3, 9_000_100, "candidate-chosen", { member: "db2" }),
      told(4, 5_400_150, "epoch-minted", { member: "db2", epoch: 2 }),
      told(5, 5_400_350, "primary-opened", { member: "db2" }),
    ]);
    expect(failover).toMatchObject({ beganWallMs: 9_000_000, withoutPrimaryMs: 300 });
    expect(failover?.steps.map(({ atMs }) => atMs)).toEqual([0, 0, 100, 100, 300]);
  });

  it.each([
    ["db1", "db1 serves clients", "possible"],
    [null, "No primary was seen to serve clients", "unknown"],
  ])("that has failed says that clients can write only if a primary was seen to serve: %s", (serving, text, writes) => {
    const events = [
      { kind: "operator-command", data: { command: "switch", by: "admin" } },
      { kind: "sessions-purging", data: { member: "db1" } },
      { kind: "switch-rolled-back", data: { member: "db1", code: "target-lost" } },
      { kind: "switch-undone", data: { member: "db1", serving } },
    ].map(({ kind, data }, id) => ({ id, wallMs: id, kind, data }));
    expect(successionsOf(events)[0]?.steps.slice(-2)).toMatchObject([{ writes: "impossible" }, { text, writes }]);
  });

  it("can be undone, and another can be under way", () => {
    expect(histories[4]?.map(({ state, to }) => [state, to])).toEqual([
      ["running", null],
      ["failed", null],
    ]);
  });
});
