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
describe("two logs", () => {
  test.each<[string, string, string, Coverage]>([
    ["of one reign", `0-${R2}-9`, `0-${R2}-4`, "covers"],
    ["the old primary's own end and its successor", `0-${R2}-4`, `0-${R2}-2,0-${R3}-5`, "diverged"],
    ["a replica at the fork and the successor", `0-${R2}-2`, `0-${R2}-2,0-${R3}-5`, "behind"],
    ["other rows under one sequence number", `0-${R2}-3`, `0-${R2}-2,0-${R4}-4`, "diverged"],
    ["from before the bootstrap, and a successor", "0-1-90,0-101-100", `0-1-90,0-101-100,0-${R2}-120`, "behind"],
    ["an adopted primary's end, and its successor", "0-1-90,0-101-110", `0-1-90,0-101-100,0-${R2}-120`, "diverged"],
    ["a write under another id, and a replica before it", `0-1-5,0-${R2}-10,0-7-11`, `0-1-5,0-${R2}-10`, "covers"],
    ["the same when the reign has written again", `0-1-5,0-7-11,0-${R2}-12`, `0-1-5,0-${R2}-10`, "covers"],
    ["the same under an id from before the bootstrap", `0-${R2}-10,0-1-11`, `0-1-5,0-${R2}-10`, "covers"],
    [
      "a reign that ends so, and its successor",
      `0-${R2}-10,0-7-11`,
      `0-${R2}-10,0-${M3}-12,0-${R3}-13,0-7-14`,
      "behind",
    ],
    ["one that goes further", `0-${R2}-10,0-7-12`, `0-${R2}-10,0-${M3}-12,0-${R3}-13,0-7-14`, "diverged"],
    ["an empty one and any other", "", `0-${R2}-1`, "behind"],
  ])("%s", (_, a, b, expected) => {
    expect(comparePositions(at(a), at(b))).toBe(expected);
  });

  test("part where the last common transaction is", () => {
    const fork = commonPoint(at(`0-${R2}-4`), at(`0-${R2}-2,0-${R3}-5`));
    expect(fork).toEqual({ timeline: 2, lsn: formatLsn(2n) });
  });
});

test("what is received counts, with the reigns in between", () => {
  expect(at(`0-${R2}-10`, `0-${R3}-15,0-${R4}-20`)).toMatchObject({
    timeline: 4,
    lsn: "0/14",
    history: [{ timeline: 1 }, { timeline: 2, endLsn: "0/A" }, { timeline: 3, endLsn: "0/F" }],
  });
});

describe("a write that somebody made on a replica", () => {
  test("counts for nothing else", () => {
    const written = parseGtids(`0-${R2}-10,0-3-11`);
    const position = computeMariadbPosition({ systemId: "1", written, own: findLastGtid(written) });
    expect(position).toEqual({ ...at(`0-${R2}-10`), own: "0-3-11" });
  });
  const applying = { Slave_SQL_Running: "Yes", Gtid_IO_Pos: "0-7-11" };
  test.each([
    ["under its own id", `0-${R2}-10,0-3-11`, `0-${R2}-10`, applying, "", true],
    ["under another id", `0-${R2}-10,0-7-11`, `0-${R2}-10`, { ...applying, Gtid_IO_Pos: `0-${R2}-10` }, "", true],
    ["before it began to follow", `0-${R2}-10,0-7-11`, "0-7-11", applying, "0-7-11", true],
    ["before the first reign", "0-1-10,0-3-11", "0-1-10", applying, "", true],
    ["not what it has replicated", `0-${R2}-10,0-7-11`, "0-7-11", applying, "", false],
    ["not what it is replicating", `0-${R2}-10,0-7-11`, `0-${R2}-10`, applying, "", false],
    ["nor if the first primary has its id", "0-3-11", "0-3-10", { ...applying, Gtid_IO_Pos: "0-3-12" }, "", false],
    ["not on the primary", `0-${R2}-10,0-7-11`, "0-1-5", undefined, "", false],
    ["not on an adopted primary", "0-1-10,0-3-11", "", undefined, "", false],
  ])("is found: %s", (_, written, replicated, replica, recorded, isOwn) => {
    const own = detectOwnWrite({ member: "db2", facts: { written, replicated, server_id: 3 }, replica, recorded });
    expect(own).toEqual(isOwn ? findLastGtid(parseGtids(written)) : null);
  });
  test("is part of the reign that follows, which others can still join from before it", () => {
    const successor = at(`0-1-5,0-${R2}-10,0-3-11,0-${R3}-12`);
    expect(successor.own).toBeUndefined();
    expect(comparePositions(at(`0-1-5,0-${R2}-10`), successor)).toBe("behind");
    expect(comparePositions(at(`0-1-5,0-${R2}-11`), successor)).toBe("diverged");
  });
});

test("a replica follows under an id that is its own and no reign's", () => {
  const ids = [replicaServerId(1, "db1"), replicaServerId(1, "db2"), replicaServerId(2, "db2")];
  expect(new Set(ids).size).toBe(3);
  expect(ids.map((id) => replicaServerId(id, "db3"))).toEqual(ids);
  expect(ids.map(decodePrimaryTimeline)).toEqual([null, null, null]);
});

test("server ids tell reigns from all others", () => {
  expect(decodePrimaryTimeline(R2)).toBe(2);
  expect([1, 101, primaryServerId(0), 0xffff_ffff].map(decodePrimaryTimeline)).toEqual([null, null, null, null]);
  expect(findLastGtid([])).toBeNull();
  expect(() => parseGtids("0-1")).toThrow("not a GTID");
});
