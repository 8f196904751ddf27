/** Positions are a partial order, also where timeline numbers were given out twice. */
import { describe, expect, test } from "vitest";
import {
  comparePositions,
  coversPosition,
  furtherPosition,
  hasReached,
  isNearlyCaughtUp,
  parseLsn,
  lsnDistance,
  positionNumber,
  recordsEnd,
  syncedPosition,
  type Coverage,
  type EngineName,
  type Position,
  type TimelineEnd,
} from "#shared/domain/position.ts";
import { fc } from "../../tools/fuzz/property.ts";

const swapped: Record<Coverage, Coverage> = {
  equal: "equal",
  covers: "behind",
  behind: "covers",
  diverged: "diverged",
};

function lsn(bytes: number): string {
  return `0/${bytes.toString(16).toUpperCase()}`;
}

/** One line of log: where it left its parent, and the timelines before it. */
interface Branch {
  timeline: number;
  startsAt: number;
  history: TimelineEnd[];
}

const ROOT: Branch = { timeline: 1, startsAt: 0, history: [] };

/** A promotion: which branch it continued, and how far into it. */
const promotion = fc.record({ from: fc.nat(), into: fc.nat({ max: 3 }) });
const reading = fc.record({
  of: fc.nat(),
  into: fc.nat({ max: 5 }),
  own: fc.option(fc.constantFrom("0-2-7", "0-3-7"), { freq: 4 }),
});

type Promotion = typeof promotion extends fc.Arbitrary<infer T> ? T : never;
type Reading = typeof reading extends fc.Arbitrary<infer T> ? T : never;

/** Numbers are given out as real servers do: the next one that this line has not used, so two lines may share one. */
function branchesOf(promotions: readonly Promotion[]): Branch[] {
  const branches = [ROOT];
  for (const { from, into } of promotions) {
    const parent = branches[from % branches.length] ?? ROOT;
    const startsAt = parent.startsAt + into;
    const end = { timeline: parent.timeline, endLsn: lsn(startsAt) };
    branches.push({ timeline: parent.timeline + 1, startsAt, history: [...parent.history, end] });
  }
  return branches;
}

function positionAt(engine: EngineName, branches: readonly Branch[], { of, into, own }: Reading): Position {
  const branch = branches[of % branches.length] ?? ROOT;
  return {
    engine,
    ...(engine === "mariadb" && own !== null && { own }),
    systemId: "7300000000000000001",
    timeline: branch.timeline,
    lsn: lsn(branch.startsAt + into),
    history: branch.history,
  };
}

const threePositions = fc
  .tuple(
    fc.constantFrom<EngineName>("postgres", "mariadb"),
    fc.array(promotion, { maxLength: 6 }),
    fc.tuple(reading, reading, reading),
  )
  .map(([engine, promotions, [a, b, c]]) => {
    // MariaDB's logs that leave timeline 1 under one number count as having left it together.
    const isOfRoot = ({ from }: Promotion, index: number) => engine === "mariadb" && from % (index + 1) === 0;
    const branches = branchesOf(promotions.map((one, index) => (isOfRoot(one, index) ? { ...one, into: 2 } : one)));
    const read = (one: Reading) => positionAt(engine, branches, one);
    return [read(a), read(b), read(c)] as const;
  });

type Law = (a: Position, b: Position, c: Position) => boolean;

function always(law: Law): Promise<void> {
  return fc.assert(
    fc.property(threePositions, ([a, b, c]) => law(a, b, c)),
    { numRuns: 2_000 },
  );
}

function isSamePlace(a: Position, b: Position): boolean {
  const isOnePoint = a.timeline === b.timeline && a.lsn === b.lsn && a.own === b.own;
  return isOnePoint && JSON.stringify(a.history) === JSON.stringify(b.history);
}

// Spec: CHOOSE-4
describe("the comparison of log positions", () => {
  test("is reflexive", async () => {
    await expect(always((a) => comparePositions(a, a) === "equal")).resolves.toBeUndefined();
  });

  test("swaps `covers` and `behind` when the arguments are swapped, and keeps `diverged`", async () => {
    await expect(always((a, b) => comparePositions(b, a) === swapped[comparePositions(a, b)])).resolves.toBeUndefined();
  });

  test("is antisymmetric: two positions that cover each other are the same", async () => {
    const law: Law = (a, b) => !coversPosition(a, b) || !coversPosition(b, a) || isSamePlace(a, b);
    await expect(always(law)).resolves.toBeUndefined();
  });

  test("is transitive", async () => {
    const law: Law = (a, b, c) => !coversPosition(a, b) || !coversPosition(b, c) || coversPosition(a, c);
    await expect(always(law)).resolves.toBeUndefined();
  });
});

function at(timeline: number, place: string, history: [number, string][] = [], systemId = "1"): Position {
  const ends = history.map(([past, endLsn]) => ({ timeline: past, endLsn }));
  return { engine: "postgres", systemId, timeline, lsn: place, history: ends };
}

describe("the comparison of positions on forked timelines", () => {
  const fork: [number, string][] = [[1, "0/3000000"]];
  const cases: [string, Position, Position, Coverage][] = [
    [
      "the successor covers what the old primary had at the fork",
      at(2, "0/3000100", fork),
      at(1, "0/3000000"),
      "covers",
    ],
    ["an old primary that wrote past the fork has diverged", at(2, "0/3000100", fork), at(1, "0/3000001"), "diverged"],
    ["a replica that stopped before the fork is behind", at(1, "0/2FFFFFF"), at(2, "0/3000000", fork), "behind"],
    [
      "the same number from another fork has diverged",
      at(2, "0/4000000", fork),
      at(2, "0/4000000", [[1, "0/3000001"]]),
      "diverged",
    ],
    ["two forks of one timeline have diverged", at(2, "0/4000000", fork), at(3, "0/4000000", fork), "diverged"],
    ["another system shares no history", at(1, "0/3000000"), at(1, "0/3000000", [], "2"), "diverged"],
    ["the halves of an LSN are compared as numbers, not as text", at(1, "1/0"), at(1, "0/FFFFFFFF"), "covers"],
    ["the halves of an LSN have no fixed width", at(1, "0/A000000"), at(1, "0/10000000"), "behind"],
  ];

  test.each(cases)("%s", (_, a, b, expected) => {
    expect(comparePositions(a, b)).toBe(expected);
    expect(comparePositions(b, a)).toBe(swapped[expected]);
  });
});

describe("an LSN", () => {
  test("is two hexadecimal halves", () => {
    expect(parseLsn("1/2")).toBe(0x1_0000_0002n);
    expect(parseLsn("FFFFFFFF/FFFFFFFF")).toBe(0xffff_ffff_ffff_ffffn);
    expect(lsnDistance("0/10", "0/F")).toBe(1n);
    expect(positionNumber(at(1, "0/3000060"))).toBe(50_331_744);
  });

  test.each(["", "0", "0/", "/0", "0/3000060/1", "0/123456789", "x/1", " 0/1"])("cannot be parsed from %j", (text) => {
    expect(() => parseLsn(text)).toThrow("not an LSN");
  });
});

test("positions with the same timeline number but different histories have diverged", () => {
  const byTwo = {
    engine: "postgres",
    systemId: "1",
    timeline: 3,
    lsn: "0/5000000",
    history: [
      { timeline: 1, endLsn: "0/3000000" },
      { timeline: 2, endLsn: "0/4000000" },
    ],
  } as const;
  const direct = { ...byTwo, history: [{ timeline: 1, endLsn: "0/3000000" }] };
  expect(comparePositions({ ...byTwo, history: [...byTwo.history] }, direct)).toBe("diverged");
  expect(comparePositions(direct, { ...byTwo, history: [...byTwo.history] })).toBe("diverged");
  // A history that is not known yet says nothing.
  expect(comparePositions({ ...direct, history: [] }, direct)).toBe("equal");
});

describe("a log that is counted in transactions (MariaDB, MySQL)", () => {
  const log = (transactions: number, more: Partial<Position> = {}): Position => ({
    ...at(2, lsn(transactions), [[1, lsn(100)]]),
    engine: "mariadb",
    ...more,
  });

  test("has no page boundaries: every number is a valid position", () => {
    expect(recordsEnd(log(1_024))).toBe(1_024);
    expect(furtherPosition(log(1_023), log(1_024))).toEqual(log(1_024));
  });

  test("counts as nearly caught up with at most a thousand transactions missing", () => {
    expect(isNearlyCaughtUp(log(5_000), 4_000)).toBe(true);
    expect(isNearlyCaughtUp(log(5_000), 3_999)).toBe(false);
    expect(isNearlyCaughtUp(at(1, "0/3000000"), Number(parseLsn("0/3000000")) - 1_048_576)).toBe(true);
  });

  test("has diverged from the primary's if a replica was written to directly, but that replica still counts as caught up", () => {
    const written = log(200, { own: "0-3-201" });
    expect(comparePositions(written, log(200))).toBe("diverged");
    expect(comparePositions(log(150), written)).toBe("diverged");
    expect(comparePositions(written, written)).toBe("equal");
    expect(hasReached(written, log(200))).toBe(true);
    expect(hasReached(log(200), written)).toBe(true);
  });

  test("is assumed to survive a replica's host crash only up to the last applied transaction", () => {
    expect(syncedPosition(log(200), 200)).toEqual(log(200));
    expect(syncedPosition(log(200), 150)).toEqual(log(150));
    expect(syncedPosition(log(200), 100)).toBeNull();
    expect(syncedPosition(log(200), null)).toBeNull();
    expect(syncedPosition(at(1, "0/3000000"), null)).toEqual(at(1, "0/3000000"));
  });
});
