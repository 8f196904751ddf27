/** Positions from GTIDs: the states that real servers had. */
import { describe, expect, test } from "vitest";
import { commonPoint, comparePositions, type Coverage, formatLsn } from "#shared/domain/position.ts";
import {
  replicaServerId,
  markerServerId,
  decodePrimaryTimeline,
  primaryServerId,
} from "../../../../../agent/engine/binlog/replication/server-id.ts";
import { findLastGtid, parseGtids, computeMariadbPosition } from "../../../../../agent/engine/mariadb/gtid.ts";
import { detectOwnWrite } from "../../../../../agent/engine/mariadb/own-write.ts";

const [R2, R3, R4] = [2, 3, 4].map(primaryServerId) as [number, number, number];
const M3 = markerServerId(3);

function at(state: string, received = "") {
  return computeMariadbPosition({ systemId: "1", written: parseGtids(state), received: parseGtids(received) });
}

// Spec: CHOOSE-4
describe("two MariaDB positions", () => {
  test.each<[string, string, string, Coverage]>([
    ["in the same epoch", `0-${R2}-9`, `0-${R2}-4`, "covers"],
    ["the old primary's unreplicated end, and its successor", `0-${R2}-4`, `0-${R2}-2,0-${R3}-5`, "diverged"],
    ["a replica at the fork and the successor", `0-${R2}-2`, `0-${R2}-2,0-${R3}-5`, "behind"],
    ["different transactions under one sequence number", `0-${R2}-3`, `0-${R2}-2,0-${R4}-4`, "diverged"],
    ["from before the bootstrap, and a successor", "0-1-90,0-101-100", `0-1-90,0-101-100,0-${R2}-120`, "behind"],
    ["an adopted primary's end, and its successor", "0-1-90,0-101-110", `0-1-90,0-101-100,0-${R2}-120`, "diverged"],
    ["a write under another id, and a replica before it", `0-1-5,0-${R2}-10,0-7-11`, `0-1-5,0-${R2}-10`, "covers"],
    [
      "a write under another id followed by the primary's own, and a replica before it",
      `0-1-5,0-7-11,0-${R2}-12`,
      `0-1-5,0-${R2}-10`,
      "covers",
    ],
    [
      "a write under an id from before the bootstrap, and a replica before it",
      `0-${R2}-10,0-1-11`,
      `0-1-5,0-${R2}-10`,
      "covers",
    ],
    [
      "an epoch that ends with a write under another id, and its successor",
      `0-${R2}-10,0-7-11`,
      `0-${R2}-10,0-${M3}-12,0-${R3}-13,0-7-14`,
      "behind",
    ],
    [
      "such an epoch that goes past the fork, and its successor",
      `0-${R2}-10,0-7-12`,
      `0-${R2}-10,0-${M3}-12,0-${R3}-13,0-7-14`,
      "diverged",
    ],
    ["an empty position and any other", "", `0-${R2}-1`, "behind"],
  ])("are correctly ranked as covering, behind or diverged; the case: %s", (_, a, b, expected) => {
    expect(comparePositions(at(a), at(b))).toBe(expected);
  });

  test("fork at their last common transaction", () => {
    const fork = commonPoint(at(`0-${R2}-4`), at(`0-${R2}-2,0-${R3}-5`));
    expect(fork).toEqual({ timeline: 2, lsn: formatLsn(2n) });
  });
});

test("a MariaDB position includes received transactions that are not applied yet, and the timelines that they span", () => {
  expect(at(`0-${R2}-10`, `0-${R3}-15,0-${R4}-20`)).toMatchObject({
    timeline: 4,
    lsn: "0/14",
    history: [{ timeline: 1 }, { timeline: 2, endLsn: "0/A" }, { timeline: 3, endLsn: "0/F" }],
  });
});

describe("a write that somebody made on a replica", () => {
  test("is recorded separately in the replica's position, whose timeline and number stay unchanged", () => {
    const written = parseGtids(`0-${R2}-10,0-3-11`);
    const position = computeMariadbPosition({ systemId: "1", written, own: findLastGtid(written) });
    expect(position).toEqual({ ...at(`0-${R2}-10`), own: "0-3-11" });
  });
  const applying = { Slave_SQL_Running: "Yes", Gtid_IO_Pos: "0-7-11" };
  test.each([
    ["found under the replica's own server id", `0-${R2}-10,0-3-11`, `0-${R2}-10`, applying, "", true],
    [
      "found under another server id",
      `0-${R2}-10,0-7-11`,
      `0-${R2}-10`,
      { ...applying, Gtid_IO_Pos: `0-${R2}-10` },
      "",
      true,
    ],
    [
      "found if it was made before the replica began to follow",
      `0-${R2}-10,0-7-11`,
      "0-7-11",
      applying,
      "0-7-11",
      true,
    ],
    ["found if it was made before the first epoch", "0-1-10,0-3-11", "0-1-10", applying, "", true],
    ["not a transaction that it has replicated", `0-${R2}-10,0-7-11`, "0-7-11", applying, "", false],
    ["not a transaction that it is replicating", `0-${R2}-10,0-7-11`, `0-${R2}-10`, applying, "", false],
    [
      "not a replicated transaction of a first primary with the same server id",
      "0-3-11",
      "0-3-10",
      { ...applying, Gtid_IO_Pos: "0-3-12" },
      "",
      false,
    ],
    ["not a write on the primary", `0-${R2}-10,0-7-11`, "0-1-5", undefined, "", false],
    ["not a write on an adopted primary", "0-1-10,0-3-11", "", undefined, "", false],
  ])(
    "is detected, and no other transaction is mistaken for one; in this case such a write is %s",
    (_, written, replicated, replica, recorded, isOwn) => {
      const facts = { written, replicated, server_id: 3 };
      const own = detectOwnWrite({ member: "db2", facts, replica, metadata: { ownWrite: recorded } });
      expect(own).toEqual(isOwn ? findLastGtid(parseGtids(written)) : null);
    },
  );
  test("is detected even when transactions of the primary follow it, unless it existed before the replica began to follow that primary", () => {
    const facts = { written: `0-3-11,0-${R2}-12`, replicated: `0-${R2}-12`, server_id: 3 };
    const detect = (sequence: number) => {
      const metadata = { ownWrite: "", followedAt: { server: 3, sequence } };
      return detectOwnWrite({ member: "db2", facts, replica: applying, metadata });
    };
    expect([detect(10), detect(11)]).toEqual([{ domain: 0, server: 3, sequence: 11 }, null]);
  });
  test("becomes part of the history if that replica is promoted, and a member whose log ends before the write counts as behind, not diverged", () => {
    const successor = at(`0-1-5,0-${R2}-10,0-3-11,0-${R3}-12`);
    expect(successor.own).toBeUndefined();
    expect(comparePositions(at(`0-1-5,0-${R2}-10`), successor)).toBe("behind");
    expect(comparePositions(at(`0-1-5,0-${R2}-11`), successor)).toBe("diverged");
  });
});

test("a replica gets a unique server id that cannot be mistaken for a primary's", () => {
  const ids = [replicaServerId(1, "db1"), replicaServerId(1, "db2"), replicaServerId(2, "db2")];
  expect(new Set(ids).size).toBe(3);
  expect(ids.map((id) => replicaServerId(id, "db3"))).toEqual(ids);
  expect(ids.map(decodePrimaryTimeline)).toEqual([null, null, null]);
});

test("only a primary's server id decodes to a timeline", () => {
  expect(decodePrimaryTimeline(R2)).toBe(2);
  expect([1, 101, primaryServerId(0), 0xffff_ffff].map(decodePrimaryTimeline)).toEqual([null, null, null, null]);
  expect(findLastGtid([])).toBeNull();
  expect(() => parseGtids("0-1")).toThrow("not a GTID");
});
