/** The checker of `npm run chaos`, on histories that are written by hand. */
import { describe, expect, test } from "vitest";
import type { Alarm, Entry, Sample, Span, Write } from "./history.ts";
import { reportOf } from "./report.ts";

const MEMBERS = ["db1", "db2"];
const START: Entry = {
  kind: "start",
  engine: "postgres",
  seed: 1,
  time: "",
  members: MEMBERS,
  boundMs: 30_000,
  budget: { failovers: 3, windowMs: 20_000 },
};

/** Times are in seconds, and a write's id is its time. */
function write(server: string, at: number, more: Partial<Write> = {}): Write {
  return {
    kind: "write",
    via: "connector",
    id: at,
    sentMs: at * 1_000 - 5,
    atMs: at * 1_000,
    wallMs: at * 1_000,
    server,
    life: "a",
    ...more,
  };
}

function fault(at: number, grace = 0): Entry {
  return { kind: "fault", atMs: at * 1_000, fault: "power-off", host: "db1", graceMs: grace * 1_000 };
}

interface Ending {
  rows?: Record<string, number[]>;
  checksums?: Record<string, Record<string, string>>;
  online?: string[];
  endMs?: number;
}

/** Unless `rows` says otherwise, every member has exactly what was acknowledged. */
function whole(entries: Entry[], { rows = {}, checksums = {}, online = MEMBERS, endMs = 0 }: Ending = {}): Entry[] {
  const writes = entries.filter((entry) => entry.kind === "write");
  const end: Entry = { kind: "end", atMs: Math.max(endMs, ...writes.map(({ atMs }) => atMs)), online };
  const copies = MEMBERS.map((server): Entry => ({
    kind: "rows",
    server,
    ids: rows[server] ?? writes.map(({ id }) => id),
    checksums: { t: "alike", ...checksums[server] },
  }));
  return [START, ...entries, end, ...copies];
}

const failed = (history: Entry[]) => reportOf(history).violations.map(({ check }) => check);
const FAILOVER = [write("db1", 1), fault(2), write("db2", 7)];

test("the chaos checker accepts a clean failover, and reports its figures", () => {
  expect(reportOf(whole(FAILOVER))).toMatchObject({
    faultsInjected: 1,
    writesAcknowledged: 2,
    writesLost: 0,
    withoutWritesMs: 6_000,
    longestOutageMs: 6_000,
    personNeeded: 0,
    violations: [],
  });
});

test.each([
  ["an acknowledged row that no member has", { db1: [7], db2: [7] }, ["lost-write"]],
  ["a row that one member lacks", { db1: [1] }, ["lost-write", "not-healed"]],
  ["an unacknowledged row on all members", { db1: [1, 2, 7], db2: [1, 2, 7] }, []],
  ["an unacknowledged row on one member", { db1: [1, 2, 7] }, ["not-healed"]],
])("the chaos checker decides whether writes were lost, given %s", (_, rows, checks) => {
  expect(failed(whole(FAILOVER, { rows }))).toEqual(checks);
});

describe("for the chaos checker, a read that misses a row", () => {
  const miss = (server: string, id: number, sentMs: number): Entry => {
    return { kind: "miss", session: "kept", server, id, sentMs, atMs: sentMs + 500 };
  };
  const judged = (start: object, entry: Entry, ids: number[]) => {
    const [, ...rest] = whole([...FAILOVER, entry], { rows: { db1: ids, db2: ids } });
    const { staleReads, violations } = reportOf([{ ...START, ...start }, ...rest]);
    return [staleReads, violations.map(({ check }) => check)];
  };
  const ASYNC = { mayLose: true };

  test.each([
    ["of the successor is stale", {}, miss("db1", 7, 7_000), [1, 7], [1, ["stale-read"]]],
    ["whose acknowledgement was in flight is not stale", {}, miss("db1", 7, 6_999), [1, 7], [0, []]],
    ["that was never acknowledged is not stale", {}, miss("db1", 2, 8_000), [1, 2, 7], [0, []]],
    [
      "that was lost under synchronous durability is stale",
      {},
      miss("db2", 1, 6_000),
      [7],
      [1, ["lost-write", "stale-read"]],
    ],
    ["that was lost under asynchronous durability is not stale", ASYNC, miss("db2", 1, 6_000), [7], [0, []]],
    ["of an asynchronous successor is stale", ASYNC, miss("db1", 7, 8_000), [7], [1, ["stale-read"]]],
  ])("%s", (_, start, entry, ids, expected) => {
    expect(judged(start, entry, ids)).toEqual(expected);
  });

  test("is counted as a stale read, and the report names the server that was read and the server that acknowledged the row", () => {
    const reads = [50, 3].map((count): Entry => ({ kind: "reads", atMs: 9_000, count }));
    const report = reportOf(whole([...FAILOVER, miss("db1", 7, 7_040), miss("db1", 7, 7_140), ...reads]));
    expect(report).toMatchObject({ readsChecked: 53, staleReads: 2 });
    expect(report.violations).toMatchObject([
      { detail: expect.stringMatching(/row 7 on db1, which db2 .* 40 ms before/) },
    ]);
  });
});

test.each([
  ["other rows in a table", { db1: { t: "other" } }],
  ["a table that another member lacks", { db2: { made: "empty" } }],
])("the chaos checker reports that the members' data differs if one member has %s", (_, checksums) => {
  expect(failed(whole(FAILOVER, { checksums }))).toEqual(["unequal-members"]);
});

test.each([
  ["exactly the rows that were acknowledged by then", 5_000, { ids: [1] }, []],
  ["a row that was never acknowledged, and has survived", 5_000, { ids: [1, 2] }, []],
  ["a row that was in flight", 6_998, { ids: [1, 7] }, []],
  ["a row missing that was in flight", 6_998, { ids: [1] }, []],
  ["an acknowledged row missing", 8_000, { ids: [1] }, ["wrong-recovery"]],
  ["a later row", 5_000, { ids: [1, 7] }, ["wrong-recovery"]],
  ["a row that a failover has lost", 5_000, { ids: [1, 3] }, ["wrong-recovery"]],
  ["no resulting server", 5_000, { why: "not-recoverable" }, ["unrecoverable"]],
])("the chaos checker correctly accepts or rejects a point-in-time recovery with %s", (_, toWallMs, result, checks) => {
  const recovery: Entry = { kind: "recovery", atMs: 9_000, host: "db1", toWallMs, ...result };
  expect(failed(whole([...FAILOVER, recovery], { rows: { db1: [1, 2, 7], db2: [1, 2, 7] } }))).toEqual(checks);
});

test("the chaos checker fails a run unless point-in-time recovery is possible for the whole run, without a gap", () => {
  const span = (fromWallMs: number, toWallMs: number) => ({ fromWallMs, toWallMs });
  const judged = (...shown: Span[]) =>
    failed(whole([...FAILOVER, { kind: "windows", atMs: 9_000, shown, wanted: span(1, 7) }]));
  expect(judged(span(0, 8))).toEqual([]);
  for (const shown of [[], [span(2, 8)], [span(0, 6)], [span(0, 3), span(4, 8)]])
    expect(judged(...shown)).toEqual(["unrecoverable"]);
});

test("the chaos checker counts a failed operator command as a violation, unless a fault disturbed it", () => {
  const judged = (mustWork: boolean) =>
    failed(whole([...FAILOVER, { kind: "refused", atMs: 8_000, why: "", mustWork }]));
  expect([judged(false), judged(true)]).toEqual([[], ["failed-command"]]);
});

test.each([
  ["takes a direct write", { via: "db1" }, ["two-writers"]],
  ["acknowledges late what was sent before", { sentMs: 1_500 }, []],
  ["is the primary again after a restart", { life: "b" }, []],
])(
  "the chaos checker decides whether there were two writers if, after a failover, the old primary %s",
  (_, more, checks) => {
    expect(failed(whole([...FAILOVER, write("db1", 8, more)]))).toEqual(checks);
  },
);

test("the chaos checker counts a replica that accepts a single write as a second writer", () => {
  expect(failed(whole([write("db1", 1), write("db2", 2, { via: "db2" }), write("db1", 3)]))).toEqual(["two-writers"]);
});

describe("for the chaos checker, an outage", () => {
  test.each([
    ["without a fault", [], 31],
    ["after one fault", [fault(2)], 32],
    ["with a second fault", [fault(2), fault(20)], 50],
    ["beyond L1", [fault(2), fault(3, 100)], 133],
    ["whose second fault comes too late", [fault(2), fault(32.5, 100)], 32],
    ["after an earlier episode beyond L1", [fault(0.1, 100), fault(2)], 32],
    ["in which only direct clients write", [fault(2), write("db2", 20, { via: "db2" })], 32],
  ])("%s passes up to its time limit, and fails the run if it lasts one second longer", (_, between, due) => {
    const endingAt = (at: number) => failed(whole([write("db1", 1), ...between, write("db2", at)]));
    expect([endingAt(due), endingAt(due + 1)]).toEqual([[], ["outage"]]);
  });

  test.each([
    ["two new primaries", 2, 0],
    ["three", 3, 1],
    ["five", 5, 4],
    ["twelve", 12, 60],
    ["five, of which two are outside the window", 5, 1, 22],
  ])(
    "may last longer after several recent changes of primary, because Interrex delays repeated failovers (earlier changes: %s)",
    (_, changes, delay, last = changes) => {
      const before = Array.from({ length: last + 1 }, (__, at) =>
        write("db1", at, { life: `${Math.min(at, changes)}` }),
      );
      const endingAt = (at: number) => failed(whole([...before, write("db2", at)])).includes("outage");
      expect([endingAt(last + 30 + delay), endingAt(last + 31 + delay)]).toEqual([false, true]);
    },
  );

  test("that never ends is a violation", () => {
    expect(failed(whole(FAILOVER, { endMs: 60_000 }))).toEqual(["outage"]);
    expect(failed(whole([], { endMs: 60_000 }))).toEqual(["outage"]);
  });
});

test.each([
  ["an operator was needed", whole([...FAILOVER, { kind: "person", atMs: 7_000, why: "db1 shunned" }])],
  ["a member stays out of service", whole(FAILOVER, { online: ["db2"], rows: { db1: [1] } })],
  ["a member cannot be read", whole(FAILOVER).slice(0, -1)],
  ["the run was cut short", [START, ...FAILOVER]],
])("the chaos checker fails a run as `not-healed` (the cluster did not recover by itself) if %s", (_, history) => {
  expect(failed(history)).toEqual(["not-healed"]);
});

describe("the chaos checker gives the right verdict on the webhook alerts of a run that has", () => {
  const alarm = (to: Alarm["to"], at: number, more: Partial<Alarm> = {}): Alarm => ({
    kind: "alarm",
    atMs: at * 1_000,
    id: String(at),
    to,
    code: "no-member-heard",
    member: null,
    severity: "critical",
    detail: "",
    ...more,
  });
  const heard = (entries: Entry[], ending?: Ending) =>
    failed(whole([{ kind: "listening", atMs: 0 }, ...entries], ending));
  const well = (at: number): Entry => ({ kind: "well", atMs: at * 1_000 });
  const LOSS = { code: "writes-lost", member: "db1" };

  test.each([
    ["of a minute, which needs no alarm", [], 61, []],
    ["of more than a minute without an alarm", [], 62, ["silent-outage"]],
    ["that is announced in time", [alarm("raised", 61)], 200, []],
    ["that is announced too late", [alarm("raised", 62)], 200, ["silent-outage"]],
    ["that gets only a warning", [alarm("raised", 20, { severity: "warning" })], 200, ["silent-outage"]],
    ["that gets only an alarm about lost rows", [alarm("raised", 20, LOSS)], 200, ["silent-outage"]],
    ["whose alarm is resolved too early", [alarm("raised", 20), alarm("resolved", 30)], 200, ["silent-outage"]],
    ["that has one alarm after another", [alarm("raised", 20), alarm("resolved", 30), alarm("raised", 80)], 200, []],
  ])("an outage %s", (_, alarms, end, checks) => {
    expect(heard([write("db1", 1), fault(2, 300), ...alarms, write("db2", end)])).toEqual(checks);
  });

  test.each<[string, Entry[], string[]]>([
    ["without a problem", [], ["silent-loss"]],
    ["with another problem", [alarm("raised", 8)], ["silent-loss"]],
    ["with a standing problem", [alarm("raised", 8, LOSS), well(9)], []],
    ["whose problem ends by itself", [alarm("raised", 8, LOSS), alarm("resolved", 9, LOSS)], ["silent-loss"]],
    [
      "that a person acknowledges",
      [alarm("raised", 8, LOSS), { kind: "person", atMs: 8_500, why: "" }, alarm("resolved", 9, LOSS)],
      ["not-healed"],
    ],
  ])("a lost row %s", (_, entries, checks) => {
    expect(heard([...FAILOVER, ...entries], { rows: { db1: [7], db2: [7] } })).toEqual(["lost-write", ...checks]);
  });

  test.each([
    ["that is resolved", [alarm("resolved", 5), well(8)], []],
    ["that stays, which is reported once", [well(8), well(9)], ["unresolved-alarm"]],
    ["that is resolved for another member", [alarm("resolved", 5, { member: "db2" }), well(8)], ["unresolved-alarm"]],
    ["that is resolved only in a later episode", [well(8), alarm("resolved", 9), well(10)], ["unresolved-alarm"]],
    ["that is delivered again after its end", [alarm("resolved", 5), alarm("raised", 6, { id: "3" }), well(8)], []],
  ])("an alarm %s", (_, entries, checks) => {
    expect(heard([...FAILOVER, alarm("raised", 3), ...entries])).toEqual(checks);
  });
});

test.each<[string, number, (minute: number) => Partial<Sample>, string]>([
  [
    "warming up, and a peak",
    60,
    (minute) => ({ rssKb: minute < 10 ? 40_000 : minute === 55 ? 200_000 : 80_000 }),
    "flat,flat,flat",
  ],
  ["a leak of memory", 60, (minute) => ({ rssKb: 80_000 + minute * 1_000 }), "grows,flat,flat"],
  [
    "a leak that a restart hides",
    60,
    (minute) => ({ life: String(minute < 30), descriptors: minute % 30 }),
    "flat,grows,flat",
  ],
  [
    "files that outlive restarts",
    60,
    (minute) => ({ life: String(minute >> 2), stateKb: minute * 200 }),
    "flat,flat,grows",
  ],
  [
    "young processes first, and old ones later",
    60,
    (minute) => ({ life: String(Math.min(minute, 30)), rssKb: minute < 32 ? 60_000 : 80_000 }),
    "flat,flat,flat",
  ],
  [
    "memory that outlives restarts, as a guardian's",
    60,
    (minute) => ({ life: String(Math.floor(minute / 5)), rssKb: 40_000 + minute * 500 }),
    "grows,flat,flat",
  ],
  [
    "a leak of memory that restarts hide",
    60,
    (minute) => ({ life: String(Math.floor(minute / 20)), rssKb: 40_000 + (minute % 20) * 1_500 }),
    "grows,flat,flat",
  ],
  [
    "a standby that keeps the memory of its time as the coordinator",
    60,
    (minute) => ({ host: minute === 30 ? "mon2" : "mon2 as standby", rssKb: minute < 30 ? 75_000 : 95_000 }),
    "flat,too short,too short,flat,flat,flat",
  ],
  [
    "a step of resident memory beside a flat heap",
    60,
    (minute) => ({ heapKb: 20_000, rssKb: minute < 40 ? 60_000 : 85_000 }),
    "flat,flat,flat,flat",
  ],
  ["a leak in the heap", 60, (minute) => ({ heapKb: 20_000 + minute * 200 }), "flat,grows,flat,flat"],
  [
    "a leak outside of the heap",
    60,
    (minute) => ({ heapKb: 20_000, rssKb: 80_000 + minute * 3_000 }),
    "grows,flat,flat,flat",
  ],
  [
    "a larger heap in the next process",
    60,
    (minute) => ({ life: String(minute < 30), heapKb: minute < 30 ? 20_000 : 30_000 }),
    "flat,flat,flat,flat",
  ],
  ["only young processes", 60, (minute) => ({ life: String(minute) }), "too short,flat,flat"],
  ["two saved rebuilds", 60, (minute) => ({ savedRebuilds: minute < 40 ? 0 : 2 }), "flat,flat,flat,flat"],
  [
    "a third saved rebuild, until it is deleted",
    60,
    (minute) => ({ savedRebuilds: minute === 55 ? 3 : 2 }),
    "flat,flat,flat,flat",
  ],
  ["a third saved rebuild that stays", 60, () => ({ savedRebuilds: 3 }), "flat,flat,flat,grows"],
  ["a run of only three minutes", 3, (minute) => ({ descriptors: minute * 100 }), "too short,too short,too short"],
])("the chaos checker decides whether the use of resources grows, given %s", (_, length, at, verdicts) => {
  const steady = {
    kind: "sample",
    host: "db1",
    life: "a",
    rssKb: 80_000,
    descriptors: 30,
    stateKb: 20,
    savedRebuilds: 0,
    diskKb: 1,
  } as const;
  const history = whole(Array.from({ length }, (__, minute) => ({ ...steady, atMs: minute * 60_000, ...at(minute) })));
  expect(
    reportOf(history)
      .resources.map(({ verdict }) => verdict)
      .join(),
  ).toBe(verdicts);
  expect(failed(history)).toEqual(verdicts.includes("grows") ? ["growth"] : []);
});
