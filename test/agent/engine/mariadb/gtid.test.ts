/** Positions from GTIDs: the states that real servers had. */
import { describe, expect, test } from "vitest";
import { commonPoint, comparePositions, type Coverage, lsnOf } from "#shared/domain/position.ts";
import { followerIdOf, reignOf, serverIdOf } from "../../../../agent/engine/binlog/replication/server-id.ts";
import { lastOf, parseGtids, positionOf } from "../../../../agent/engine/mariadb/gtid.ts";

const [R2, R3, R4] = [2, 3, 4].map(serverIdOf) as [number, number, number];

function at(state: string, received = "") {
  return positionOf({ systemId: "1", written: parseGtids(state), received: parseGtids(received) });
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
    ["an empty one and any other", "", `0-${R2}-1`, "behind"],
  ])("%s", (_, a, b, expected) => {
    expect(comparePositions(at(a), at(b))).toBe(expected);
  });

  test("part where the last common transaction is", () => {
    const fork = commonPoint(at(`0-${R2}-4`), at(`0-${R2}-2,0-${R3}-5`));
    expect(fork).toEqual({ timeline: 2, lsn: lsnOf(2n) });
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
  test("after a reign is its own, and counts for nothing else", () => {
    expect(at(`0-${R2}-10,0-3-11`)).toEqual({ ...at(`0-${R2}-10`), own: "0-3-11" });
  });
  test("before the first reign is told by what replication has applied", () => {
    const written = parseGtids("0-1-10,0-3-11");
    const replicated = { member: "db2", server: 3, upTo: 10 };
    expect(positionOf({ systemId: "1", written, replicated })).toEqual({ ...at("0-1-10"), own: "0-3-11" });
    expect(positionOf({ systemId: "1", written, replicated: { ...replicated, server: 2 } }).own).toBeUndefined();
    expect(positionOf({ systemId: "1", written }).own).toBeUndefined();
  });
  test("is part of the reign that follows, which others can still join from before it", () => {
    const successor = at(`0-1-5,0-${R2}-10,0-3-11,0-${R3}-12`);
    expect(successor.own).toBeUndefined();
    expect(comparePositions(at(`0-1-5,0-${R2}-10`), successor)).toBe("behind");
    expect(comparePositions(at(`0-1-5,0-${R2}-11`), successor)).toBe("diverged");
  });
});

test("a replica follows under an id that is its own and no reign's", () => {
  const ids = [followerIdOf(1, "db1"), followerIdOf(1, "db2"), followerIdOf(2, "db2")];
  expect(new Set(ids).size).toBe(3);
  expect(ids.map((id) => followerIdOf(id, "db3"))).toEqual(ids);
  expect(ids.map(reignOf)).toEqual([null, null, null]);
});

test("server ids tell reigns from all others", () => {
  expect(reignOf(R2)).toBe(2);
  expect([1, 101, serverIdOf(0), 0xffff_ffff].map(reignOf)).toEqual([null, null, null, null]);
  expect(lastOf([])).toBeNull();
  expect(() => parseGtids("0-1")).toThrow("not a GTID");
});
