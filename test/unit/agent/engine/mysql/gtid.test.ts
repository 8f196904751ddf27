/** Positions from sets of GTIDs, as a real server prints them. */
import { assert, integer, property, uniqueArray } from "fast-check";
import { describe, expect, test } from "vitest";
import { comparePositions, type Coverage, formatLsn } from "#shared/domain/position.ts";
import {
  countGtids,
  findForeignGtids,
  buildMarkerUuid,
  parseGtidSet,
  computeMysqlPosition,
  union,
  difference,
} from "../../../../../agent/engine/mysql/gtid.ts";

const SYSTEM_ID = "102223946052534272";
const [DB1, DB2, DB3] = ["621814af", "6b751a21", "6c86b97d"].map((head) => `${head}-ff08-11f1-bf81-02fc00000001`) as [
  string,
  string,
  string,
];
const [R5, R6, R7] = [5, 6, 7].map((timeline) => buildMarkerUuid(SYSTEM_ID, timeline)) as [string, string, string];

function at(executed: string, received = "") {
  const held = union(parseGtidSet(executed), parseGtidSet(received));
  return computeMysqlPosition({ systemId: SYSTEM_ID, held });
}

test("the GTID that marks the start of a MySQL primary's reign has a UUID that encodes the dataservice and the timeline", () => {
  expect(buildMarkerUuid("7", 5)).toBe("696e7478-0000-0000-0000-000700000005");
  expect(at(`${R5}:8,\n${DB1}:1-12`)).toEqual({
    engine: "mysql",
    systemId: SYSTEM_ID,
    timeline: 5,
    lsn: formatLsn(13n),
    history: [{ timeline: 1, endLsn: formatLsn(7n) }],
  });
  expect(computeMysqlPosition({ systemId: "7", held: parseGtidSet(`${R5}:8,${DB1}:1-12`) })).toMatchObject({
    timeline: 1,
  });
});

// Spec: CHOOSE-4
describe("two MySQL positions", () => {
  test.each<[string, string, string, Coverage]>([
    ["in the same epoch", `${R5}:8,${DB1}:1-12`, `${R5}:8,${DB1}:1-9`, "covers"],
    [
      "the old primary's unreplicated end, and its successor",
      `${R5}:8,${DB1}:1-12`,
      `${R5}:8,${R6}:12,${DB1}:1-10`,
      "diverged",
    ],
    ["a replica at the fork and the successor", `${R5}:8,${DB1}:1-10`, `${R5}:8,${R6}:12,${DB1}:1-10`, "behind"],
    ["two promotions from the same position", `${R6}:5,${DB1}:1-4,${DB2}:1`, `${R7}:5,${DB1}:1-4,${DB3}:1`, "diverged"],
    ["an empty position and any other", "", `${R5}:1`, "behind"],
  ])("are correctly ranked as covering, behind or diverged; the case: %s", (_, a, b, expected) => {
    expect(comparePositions(at(a), at(b))).toBe(expected);
  });
});

test("a MySQL position includes received transactions that are not applied yet, and the timelines that they span", () => {
  const position = at(`${R5}:8,${DB1}:1-9`, `${DB1}:8-12,${R6}:14,${DB2}:1-2`);
  expect(position).toMatchObject({ timeline: 6, lsn: formatLsn(16n), history: [{ timeline: 1 }, { timeline: 5 }] });
});

test("a write on a replica is recorded as errant, and does not otherwise change the position", () => {
  const executed = parseGtidSet(`${R5}:8,${R6}:14,${DB1}:1-12,${DB2}:1-3,${DB3}:1`);
  const reign = { systemId: SYSTEM_ID, timeline: 6, server: DB2, written: parseGtidSet(`${R5}:8,${DB1}:1-12`) };
  const errant = findForeignGtids(executed, reign);
  const position = computeMysqlPosition({ systemId: SYSTEM_ID, held: executed, errant });
  expect(position).toEqual({ ...at(`${R5}:8,${R6}:14,${DB1}:1-12,${DB2}:1-3`), own: `${DB3}:1` });
  expect(findForeignGtids(difference(executed, errant), reign).size).toBe(0);
});

test("a GTID set is parsed with intervals, whitespace and tags", () => {
  const set = parseGtidSet(`${DB1.toUpperCase()}:1-3:5:app:1-2,\n${DB2}:7`);
  expect([...set.keys()]).toEqual([DB1, `${DB1}:app`, DB2]);
  expect(countGtids(set)).toBe(7);
  expect(() => parseGtidSet("0-1-7")).toThrow("not a set of GTIDs");
});

describe("GTID sets agree with the examples of MySQL's manual", () => {
  const setOf = (intervals: string) => parseGtidSet(`3E11FA47-71CA-11E1-9E33-C80AA9429562:${intervals}`);

  // "GTID Format and Storage", https://dev.mysql.com/doc/refman/8.0/en/replication-gtids-concepts.html
  test.each([
    ["23", 1],
    ["1-5", 5],
    ["1-3:11:47-49", 7],
  ])("the intervals %s contain %i transactions", (intervals, count) => {
    expect(countGtids(setOf(intervals))).toBe(count);
  });

  // GTID_SUBSET(), https://dev.mysql.com/doc/refman/8.4/en/gtid-functions.html, as `HELP GTID_SUBSET` has it
  test.each([
    ["23", true],
    ["23-25", true],
    ["20-25", false],
  ])("whether %s is a subset of 21-57 is %s", (intervals, isSubset) => {
    expect(difference(setOf(intervals), setOf("21-57")).size === 0).toBe(isSubset);
  });

  // GTID_SUBTRACT(), on the same page, as `HELP GTID_SUBTRACT` has it
  test.each([
    ["21", "22-57"],
    ["20-25", "26-57"],
    ["23-24", "21-22:25-57"],
  ])("21-57 minus the interval %s leaves %s", (intervals, left) => {
    expect(difference(setOf("21-57"), setOf(intervals))).toEqual(setOf(left));
  });
});

test("union and difference of GTID sets agree with those of sets of numbers", async () => {
  const numbers = uniqueArray(integer({ min: 1, max: 20 }), { maxLength: 12 });
  const setOf = (list: readonly number[]) => parseGtidSet(list.map((one) => `${DB1}:${one}`).join());
  await assert(
    property(numbers, numbers, (a, b) => {
      const [inBoth, inA] = [new Set([...a, ...b]), a.filter((one) => !b.includes(one))];
      expect(countGtids(union(setOf(a), setOf(b)))).toBe(inBoth.size);
      expect(countGtids(difference(setOf(a), setOf(b)))).toBe(inA.length);
      expect(countGtids(difference(setOf(a), union(setOf(a), setOf(b))))).toBe(0);
    }),
  );
});
