/** Who descends from whom: what timeline numbers cannot tell, the reign table does. Spec: CHOOSE-2 */
import { describe, expect, test } from "vitest";
import type { Position } from "#shared/domain/position.ts";
import {
  listAncestry,
  exactFork,
  lastOpenedEpoch,
  nextTimeline,
  belongsToLineage,
  TIMELINE_LEEWAY,
  listUnopenedEpochs,
  type Reign,
} from "#shared/domain/reign.ts";

function at(timeline: number, lsn: string, history: [number, string][] = []): Position {
  const ends = history.map(([past, endLsn]) => ({ timeline: past, endLsn }));
  return { engine: "postgres", systemId: "1", timeline, lsn, history: ends };
}

function reign(epoch: number, member: string, parent: number, fork: Position | null, opened = true): Reign {
  return {
    epoch,
    member,
    parent,
    proof: epoch === 1 ? "founded" : "released",
    fork,
    timeline: epoch,
    opened,
    mintedWallMs: 0,
  };
}

const FORK = at(1, "0/3000000");
const AFTER: [number, string][] = [[1, "0/3000000"]];

describe("after two members were promoted, one after the other, from the same log position", () => {
  // db2 was promoted unseen in epoch 2; db3 in epoch 3, from the very same place, on a number of its own.
  const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK, false), reign(3, "db3", 1, FORK)];
  const position = at(2, "0/3000100", AFTER);

  test("the current primary's log fits the cluster's history", () => {
    expect(belongsToLineage(reigns, 3, { ownEpoch: 3, position })).toBe(true);
  });
  test("the log of the member that was promoted first does not fit the cluster's history, though its position looks the same", () => {
    expect(belongsToLineage(reigns, 3, { ownEpoch: 2, position })).toBe(false);
  });
  test("a replica that was never promoted fits the cluster's history only on the primary's timeline, or up to the fork point", () => {
    expect(belongsToLineage(reigns, 3, { ownEpoch: 0, position })).toBe(false);
    expect(belongsToLineage(reigns, 3, { ownEpoch: 0, position: at(3, "0/3000100", AFTER) })).toBe(true);
    expect(belongsToLineage(reigns, 3, { ownEpoch: 0, position: at(1, "0/3000000") })).toBe(true);
    expect(belongsToLineage(reigns, 3, { ownEpoch: 0, position: at(1, "0/3000001") })).toBe(false);
  });
});

describe("after a restored coordinator has forgotten that db2 was the primary in epoch 2", () => {
  // Epoch 3 was reconstructed from db1's log, with the last known epoch as its parent.
  const past: [number, string][] = [...AFTER, [2, "0/4000000"]];
  const reigns = [
    reign(1, "db1", 0, null),
    { ...reign(2, "", 1, null, false), timeline: 0 },
    reign(3, "db1", 1, at(2, "0/4000000", AFTER)),
    reign(4, "db3", 3, at(3, "0/5000000", past)),
  ];
  const fits = (position: Position) => belongsToLineage(reigns, 4, { ownEpoch: 2, position, isWhole: true });

  test("db2 has not diverged at the next failover if it has replicated a later epoch", () => {
    expect(fits(at(3, "0/5000000", past))).toBe(true);
  });
  test("db2 has diverged if it has more log than the new primary, or has never replicated a later epoch", () => {
    expect(fits(at(3, "0/5000100", past))).toBe(false);
    expect(fits(at(2, "0/4000000", AFTER))).toBe(false);
  });
});

test("a log with transactions that were written directly on its server fits the cluster's history only if that server is the primary", () => {
  const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK)];
  const position: Position = { ...at(2, "0/3000100", AFTER), engine: "mariadb", own: "0-3-9" };
  expect(belongsToLineage(reigns, 2, { ownEpoch: 0, position })).toBe(false);
  expect(belongsToLineage(reigns, 2, { ownEpoch: 2, position })).toBe(true);
});

describe("a former primary", () => {
  const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK)];

  test.each([
    ["stopped at the fork", at(1, "0/3000000"), true],
    ["stopped before the fork", at(1, "0/2000000"), true],
    ["wrote past the fork", at(1, "0/3000001"), false],
    ["has followed its successor since", at(2, "0/3000100", AFTER), true],
  ])("is correctly judged to fit the cluster's history or not if it %s", (_, position, expected) => {
    expect(belongsToLineage(reigns, 2, { ownEpoch: 1, position })).toBe(expected);
  });

  test("of an unknown epoch does not fit the cluster's history", () => {
    expect(belongsToLineage(reigns, 2, { ownEpoch: 7, position: FORK })).toBe(false);
  });
  test("fits the cluster's history if its successor became primary without a promotion, so that the timeline never forked", () => {
    expect(
      belongsToLineage([reign(1, "db1", 0, null), reign(2, "db2", 1, null)], 2, { ownEpoch: 1, position: FORK }),
    ).toBe(true);
  });
});

describe("a server that was promoted by hand", () => {
  const founded = [reign(1, "db1", 0, null)];
  const second = [...founded, reign(2, "db2", 1, FORK)];
  const own = { ownEpoch: 0 };

  test("no longer fits the cluster's history if it wrote", () => {
    expect(belongsToLineage(founded, 1, { ...own, position: at(2, "0/3000001", AFTER) })).toBe(false);
    const position = at(3, "0/4000001", [...AFTER, [2, "0/4000000"]]);
    expect(belongsToLineage(second, 2, { ...own, position })).toBe(false);
  });
  test("fits the cluster's history if it wrote nothing on its new timeline", () => {
    expect(belongsToLineage(founded, 1, { ...own, position: at(2, "0/3000000", AFTER) })).toBe(true);
    const position = at(3, "0/4000000", [...AFTER, [2, "0/4000000"]]);
    expect(belongsToLineage(second, 2, { ...own, position })).toBe(true);
    // It had left before the newest reign began.
    expect(belongsToLineage(second, 2, { ...own, position: at(3, "0/2000000", [[1, "0/2000000"]]) })).toBe(true);
  });
  test("fits the cluster's history if it was already the cluster's most recent primary", () => {
    expect(belongsToLineage(founded, 1, { ownEpoch: 1, position: at(2, "0/3000001", AFTER) })).toBe(true);
  });
  test("fits the cluster's history if its new timeline has the same number and fork position as the primary's, but not with another fork", () => {
    const position = at(2, "0/3000100", AFTER);
    expect(belongsToLineage(founded, 1, { ...own, position }, at(2, "0/3000200", AFTER))).toBe(true);
    expect(belongsToLineage(second, 2, { ...own, position }, at(2, "0/3000200", AFTER))).toBe(true);
    expect(belongsToLineage(second, 2, { ...own, position }, at(2, "0/3000200", [[1, "0/2FFFF00"]]))).toBe(false);
  });
  test("fits the cluster's history if its timeline belongs to a later epoch whose promotion was never reported", () => {
    const unseen = [...second, reign(3, "db3", 2, at(2, "0/4000000", AFTER), false)];
    const position = at(3, "0/4000100", [...AFTER, [2, "0/4000000"]]);
    expect(belongsToLineage(unseen, 2, { ...own, position })).toBe(true);
  });
});

describe("a member that was elected but never promoted", () => {
  // db2 was given epoch 2 and failed; db3 reigns in epoch 3.
  const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK, false), reign(3, "db3", 1, FORK)];

  test("fits the cluster's history only if its log ends no later than where the current primary's timeline forked", () => {
    const member = { ownEpoch: 2, position: FORK, isWhole: true };
    expect(belongsToLineage(reigns, 3, member)).toBe(true);
    expect(belongsToLineage(reigns, 3, { ...member, position: at(1, "0/3000001") })).toBe(false);
  });
  test("does not count as fitting the cluster's history until its log has been read to the end", () => {
    expect(belongsToLineage(reigns, 3, { ownEpoch: 2, position: FORK, isWhole: false })).toBe(false);
  });
  test("does not fit the cluster's history if its log is on the timeline of the epoch that it was elected for", () => {
    expect(belongsToLineage(reigns, 3, { ownEpoch: 2, position: at(2, "0/3000100", AFTER), isWhole: true })).toBe(
      false,
    );
  });
});

describe("the last epoch whose primary was seen writable", () => {
  const reigns = [
    reign(1, "db1", 0, null),
    reign(2, "db2", 1, FORK, false),
    reign(3, "db3", 2, FORK, false),
    reign(4, "db4", 1, FORK),
  ];

  test.each([
    [1, 1],
    [2, 1],
    [3, 1],
    [4, 4],
    [9, 9],
  ])("up to epoch %i is %i", (epoch, expected) => {
    expect(lastOpenedEpoch(reigns, epoch)).toBe(expected);
  });
  test("is the first epoch if no primary was ever seen writable", () => {
    expect(lastOpenedEpoch([reign(1, "db1", 0, null, false)], 1)).toBe(1);
  });
});

describe("the list of an epoch's ancestors", () => {
  const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK), reign(3, "db3", 1, FORK)];

  test("runs back to the bootstrap, and leaves out abandoned epochs", () => {
    expect(listAncestry(reigns, 3).map(({ epoch }) => epoch)).toEqual([3, 1]);
  });
  test("is empty before the first epoch", () => {
    expect(listAncestry(reigns, 0)).toEqual([]);
  });
  test("stops where an ancestor's record is missing, or where the ancestors form a cycle", () => {
    expect(listAncestry([reign(3, "db3", 2, FORK)], 3).map(({ epoch }) => epoch)).toEqual([3]);
    const circle = [reign(1, "db1", 2, null), reign(2, "db2", 1, FORK)];
    expect(listAncestry(circle, 2).map(({ epoch }) => epoch)).toEqual([2, 1]);
  });
});

describe("the list of recent epochs whose primary was never seen writable", () => {
  const founded = reign(1, "db1", 0, null);

  test("holds the epochs after the last one with a writable primary, newest first", () => {
    const reigns = [founded, reign(2, "db2", 1, FORK, false), reign(3, "db2", 2, FORK, false)];
    expect(listUnopenedEpochs(reigns, 3)).toEqual([3, 2]);
  });
  test("is empty if the newest epoch's primary was seen writable", () => {
    expect(listUnopenedEpochs([founded, reign(2, "db2", 1, FORK)], 2)).toEqual([]);
  });
  test("leaves out an abandoned epoch that is not an ancestor of the given epoch", () => {
    const reigns = [founded, reign(2, "db2", 1, FORK, false), reign(3, "db3", 1, FORK, false)];
    expect(listUnopenedEpochs(reigns, 3)).toEqual([3]);
  });
  test("includes the first epoch if its primary was never seen writable", () => {
    expect(listUnopenedEpochs([reign(1, "db1", 0, null, false)], 1)).toEqual([1]);
  });
});

describe("the position at which a new primary's timeline forked", () => {
  test("is taken from the new primary's timeline history", () => {
    const primary = at(2, "0/3000100", [[1, "0/2FFFFA0"]]);
    expect(exactFork(at(1, "0/3000000"), primary)).toEqual(at(1, "0/2FFFFA0"));
    const follower = at(2, "0/3000080", [[1, "0/2FFFFA0"]]);
    const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, exactFork(at(1, "0/3000000"), primary))];
    expect(belongsToLineage(reigns, 2, { ownEpoch: 1, position: follower })).toBe(true);
  });
  test("is the position reported at the election, as long as the new primary's timeline history is unknown", () => {
    expect(exactFork(FORK, at(2, "0/3000100"))).toEqual(FORK);
  });
});

describe("the timeline number for the next promotion", () => {
  // Spec: OPEN-9
  test("is above every assigned timeline, even that of an epoch whose primary never became writable", () => {
    const reigns = [reign(1, "db1", 0, null), reign(2, "db2", 1, FORK, false)];
    expect(nextTimeline(reigns, at(1, "0/3000000"))).toBe(3);
  });
  test("is above the elected member's own timeline", () => {
    expect(nextTimeline([], at(7, "0/3000000"))).toBe(8);
  });
  test("is above the highest timeline that any member reported, but an absurdly high report is capped", () => {
    expect(nextTimeline([], at(7, "0/3000000"), 9)).toBe(10);
    expect(nextTimeline([], at(7, "0/3000000"), 4_000_000_000)).toBe(7 + TIMELINE_LEEWAY + 1);
  });
});
