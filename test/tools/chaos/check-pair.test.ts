/** The checks that only the pair has, on histories that are written by hand. Times are in seconds. */
import { describe, expect, test } from "vitest";
import { type Check, violationsOf } from "./check.ts";
import { type Entry, FIRST_ID_AT_REST, type Reported, type Span, UNKNOWN_SERVER, type Write } from "./history.ts";

const MEMBERS = ["db1", "db2"];
const END = 200;
const range = (from: number, to: number, step = 1): number[] =>
  Array.from({ length: Math.floor((to - from) / step) + 1 }, (_, index) => from + index * step);

/** Two writes a second, whose ids are their times in milliseconds. */
const writes = (server: string, from: number, to = END, life = "a"): Write[] =>
  range(from * 1_000, to * 1_000, 500).map((ms) => {
    return { kind: "write", via: "connector", id: ms, sentMs: ms - 5, atMs: ms, wallMs: ms, server, life };
  });

function fault(name: string, role: "primary" | "replica" | "coordinator", from: number, to?: number): Entry[] {
  const host = { primary: "db1", replica: "db2", coordinator: "mon1" }[role];
  const repair: Entry[] = to === undefined ? [] : [{ kind: "repair", atMs: to * 1_000, fault: name, host }];
  return [{ kind: "fault", atMs: from * 1_000, fault: name, host, role, graceMs: 0 }, ...repair];
}

function alarm(at: number, code: string, detail = ""): Entry {
  return { kind: "alarm", atMs: at * 1_000, id: code, to: "raised", code, member: null, severity: "critical", detail };
}

function page(at: number, tone: string, headline = "", problems: string[] = []): Entry {
  return { kind: "headline", atMs: at * 1_000, tone, headline, problems };
}

/** Returns the details of one check's violations. The rows `lost` are on no member in the end. */
function judge(check: Check, parts: (Entry | Entry[])[], lost: number[] = [], mayLose = true): string {
  const entries = parts.flat();
  const ids = entries.flatMap((entry) => (entry.kind === "write" && !lost.includes(entry.id) ? entry.id : []));
  const pair = { pollMs: 6_000, silentMs: 22_000 };
  const history: Entry[] = [
    { kind: "start", engine: "postgres", seed: 1, time: "", members: MEMBERS, boundMs: 60_000, mayLose, pair },
    ...entries,
    { kind: "end", atMs: END * 1_000, online: MEMBERS },
    ...MEMBERS.map((server): Entry => ({ kind: "rows", server, ids, checksums: {} })),
  ];
  return violationsOf(history)
    .flatMap((violation) => (violation.check === check ? violation.detail : []))
    .join("\n");
}

const PASSES = /^$/;
const BEFORE = writes("db1", 0, 50);
type Case = [title: string, verdict: RegExp, parts: (Entry | Entry[])[]];

describe("the chaos checker compares a forecast of `rex why` with what then happened, and gives the right verdict on a forecast", () => {
  const why = (at: number, successor: string | null, detail = ""): Entry => ({
    kind: "forecast",
    atMs: at * 1_000,
    successor,
    detail,
  });
  const [lost, tookOver, returned] = [
    fault("power-off", "primary", 50, 170),
    writes("db2", 70),
    writes("db1", 180, END, "b"),
  ];

  test.each<Case>([
    ["of a takeover that happens", PASSES, [why(49, "db2"), lost, tookOver]],
    ["of a takeover that does not happen", /nobody could write until 3:00/, [why(49, "db2"), lost, returned]],
    ["of no takeover, rightly", PASSES, [why(49, null), lost, returned]],
    ["of no takeover, wrongly", /db2 took over/, [why(49, null), lost, tookOver]],
    ["that a later fault makes obsolete", PASSES, [why(49, "db2"), lost, fault("reboot", "replica", 55), returned]],
    ["that cannot know of a fault yet", PASSES, [fault("stop-applier", "replica", 40), why(49, "db2"), lost, returned]],
    [
      "that ignores an earlier fault",
      /at 0:49/,
      [fault("stop-applier", "replica", 20), why(49, "db2"), lost, returned],
    ],
    [
      "that stays unchanged while the host is lost",
      /at 1:30/,
      [fault("absent", "coordinator", 20, 60), lost, why(90, "db2"), returned],
    ],
    ["that announces the wait", PASSES, [lost, why(90, "db2", "Waiting for up to 1 min 30 s more."), returned]],
    ["that announces too short a wait", /at 1:30/, [lost, why(90, "db2", "Waiting for up to 5 s more."), returned]],
    ["whose primary returns in time", PASSES, [why(49, "db2"), fault("power-off", "primary", 50, 55), returned]],
  ])("%s", (_, verdict, parts) => expect(judge("wrong-forecast", [BEFORE, ...parts])).toMatch(verdict));
});

describe("given a recorded run with no writes from second 50 to 70, the chaos checker gives the right verdict if", () => {
  const OUTAGE = [BEFORE, writes("db2", 70)];

  test.each<Case>([
    ["is green before the next poll is overdue", PASSES, [page(58, "good")]],
    ["is green after that", /nobody had written for 10 s/, [page(60, "good")]],
    ["is green as writes resume", PASSES, [page(69, "good")]],
    ["says that nobody can write, a poll late", PASSES, [page(76, "bad", "Nobody can write")]],
    [
      "still says that nobody can write after writes have resumed",
      /and clients wrote/,
      [page(80, "bad", "Nobody can write")],
    ],
  ])("the status page %s", (_, verdict, parts) =>
    expect(judge("wrong-headline", [...OUTAGE, ...parts])).toMatch(verdict),
  );

  test.each<Case>([
    ["reports the outage", PASSES, [alarm(66, "commits-wait")]],
    ["reports an outage that did not happen", /and clients wrote/, [alarm(30, "commits-wait")]],
    ["says only that no agent reports", PASSES, [alarm(30, "no-member-heard")]],
    [
      "reports a second agent that does not exist",
      /there was one/,
      [alarm(66, "primary-silent", "Two agents report as db1")],
    ],
    [
      "on the status page reports a second agent that does not exist",
      /there was one/,
      [page(66, "busy", "", ["Two agents report as db1"])],
    ],
  ])("an alert %s", (_, verdict, parts) => expect(judge("false-alarm", [...OUTAGE, ...parts])).toMatch(verdict));

  const span = (from: number, to: number): Span => ({ fromWallMs: from * 1_000, toWallMs: to * 1_000 });
  function report(from: number, unobserved: Span[], percent = 0): Entry {
    const incident: Reported = {
      id: 1,
      fromWallMs: from * 1_000,
      durationMs: (70 - from) * 1_000,
      isAtMost: true,
      oldPrimary: "db1",
      cause: { code: "agent-silent" },
      loss: { verdict: "none", window: null, text: "" },
    };
    return {
      kind: "incidents",
      atMs: END * 1_000,
      incidents: [incident],
      unobserved,
      availability: { ...span(0, END), percent },
    };
  }
  const away = fault("absent", "coordinator", 100, 200);

  test.each<Case>([
    ["gives a correct upper bound", PASSES, [report(45, [span(45, 69)])]],
    [
      "gives an upper bound that omits the unobserved time",
      /says up to 1000 ms, and clients waited 20000/,
      [report(69, [span(45, 69)])],
    ],
    ["omits the coordinator's absence", /100000 ms .* count as observed/, [away, report(50, [])]],
    ["counts the absence as available", /given as 90%/, [away, report(50, [span(100, 200)], 90)]],
    ["counts only the observed time", PASSES, [away, report(50, [span(100, 200)], 80)]],
  ])("the report of `rex incidents` %s", (_, verdict, parts) =>
    expect(judge("wrong-report", [...OUTAGE, ...parts])).toMatch(verdict),
  );

  test.each<Case>([
    ["for the replica", /waited for 20 s/, [fault("stalled-disk", "replica", 50, 90)]],
    ["for a new primary", PASSES, [fault("power-off", "primary", 50, 90)]],
    [
      "for the replica, and soon for the primary",
      PASSES,
      [fault("reboot", "replica", 50), fault("reboot", "primary", 60)],
    ],
    [
      "for the replica, without a coordinator",
      PASSES,
      [fault("absent", "coordinator", 40, 65), fault("reboot", "replica", 50)],
    ],
  ])("commits wait %s", (_, verdict, parts) => expect(judge("commit-wait", [...OUTAGE, ...parts])).toMatch(verdict));

  test.each<Case>([
    ["with its host", PASSES, [fault("power-off", "primary", 50, 90)]],
    [
      "although only servers crashed",
      /every disk was intact/,
      [fault("slow-crash", "replica", 48, 54), fault("slow-crash", "primary", 50, 60)],
    ],
  ])("an asynchronously replicated row is lost %s", (_, verdict, parts) => {
    expect(judge("lost-write", [...OUTAGE, ...parts], [49_500])).toMatch(verdict);
  });

  const degraded = page(49, "good", "", ["sync-degraded: "]);

  test.each<Case>([
    ["while degraded, with its host", /1 acknowledged rows/, [degraded, fault("power-off", "primary", 50, 90)]],
    ["while degraded, with its disk intact", /1 acknowledged rows/, [degraded, fault("slow-crash", "primary", 50, 60)]],
    ["while protected", /1 acknowledged rows/, [page(49, "good"), fault("power-off", "primary", 50, 90)]],
  ])("a row written under synchronous durability is lost %s", (_, verdict, parts) => {
    expect(judge("lost-write", [...OUTAGE, ...parts], [49_500], false)).toMatch(verdict);
  });
});

// Spec: SYNC-15
describe("the primary's host is away from second 50 to 120, and the chaos checker gives the right verdict on a refused failover if", () => {
  const copy = (at: number, isWhole = true): Entry => ({ kind: "copy", atMs: at * 1_000, server: "db2", isWhole });
  const AWAY = [fault("power-off", "primary", 50, 120), writes("db1", 130, END, "b")];
  const [cut, waited] = [fault("cut-replication", "replica", 44, 58), writes("db1", 0, 44)];
  const NEEDLESS = /db2 had every row at 1:00, and nobody could write by 1:44/;

  test.each<Case>([
    ["the replica had no fault", NEEDLESS, [BEFORE, copy(60)]],
    ["commits still waited for the replica", NEEDLESS, [waited, cut, copy(55), copy(60)]],
    ["the replica takes over after all", PASSES, [waited, cut, copy(60), writes("db2", 100, 125)]],
    ["the replica lacks rows", PASSES, [waited, cut, copy(60, false)]],
    ["commits went on, and the replica has them by chance", PASSES, [BEFORE, cut, copy(60)]],
    [
      "commits were about to go on",
      PASSES,
      [writes("db1", 0, 38), fault("cut-replication", "replica", 38, 58), copy(60)],
    ],
    ["the replica is back too late", PASSES, [waited, fault("isolate", "replica", 44, 95), copy(60), copy(96)]],
    ["the coordinator is away", PASSES, [BEFORE, fault("absent", "coordinator", 51, 55), copy(60)]],
    ["the replica's host had just been lost", NEEDLESS, [waited, fault("power-off", "replica", 44, 58), copy(60)]],
    [
      "the primary knew that nobody could replace it",
      PASSES,
      [writes("db1", 0, 40.5), fault("power-off", "replica", 38, 58), copy(60)],
    ],
  ])("%s", (_, verdict, parts) => expect(judge("needless-refusal", [...parts, ...AWAY], [], false)).toMatch(verdict));
});

test("the chaos checker reports a read that misses a row which was lost while the pair was degraded", () => {
  const miss: Entry = { kind: "miss", session: "fresh", server: "db2", id: 49_500, sentMs: 71_000, atMs: 71_005 };
  const parts = [BEFORE, page(49, "good", "", ["sync-degraded: "]), fault("power-off", "primary", 50, 90), miss];
  expect(judge("stale-read", parts, [49_500], false)).toMatch(/missed row 49500/);
});

test.each([
  ["accepts", "db2", PASSES],
  ["rejects", "db1", /and clients wrote/],
])(
  "the chaos checker %s the headline 'Nobody can write' during a pause of under a second on db1, after which %s writes",
  (_, server, verdict) => {
    const parts = [BEFORE, page(50.3, "bad", "Nobody can write"), writes(server, 50.8)];
    expect(judge("wrong-headline", parts)).toMatch(verdict);
  },
);

describe("after all hosts were paused from second 50 to 60, and TCP has kept the clients waiting, the chaos checker", () => {
  const seen = { sessions: [], primary: { before: "db1", now: "db1" }, acknowledged: 1, lost: 0 };
  const pause: Entry = {
    kind: "disturbance",
    atMs: 80_000,
    fromMs: 50_000,
    name: "pause-all",
    ms: 10_000,
    outageMs: 0,
    cost: { droppedMs: 10_000 },
    seen,
  };
  const report = (...unobserved: Span[]): Entry => ({
    kind: "incidents",
    atMs: END * 1_000,
    incidents: [],
    unobserved,
  });
  const gap = { fromWallMs: 50_000, toWallMs: 60_000 };

  test.each<[string, Check, RegExp, number, Entry]>([
    ["accepts a green status page before the retransmission", "wrong-headline", PASSES, 63.5, page(61, "good")],
    ["rejects a green status page during the pause", "wrong-headline", /at 0:59/, 63.5, page(59.4, "good")],
    [
      "rejects a green status page if the retransmission brings no write",
      "wrong-headline",
      /1:05/,
      70,
      page(65, "good"),
    ],
    ["accepts a report that lists only the pause", "wrong-report", PASSES, 63.5, report(gap)],
    ["rejects a report that omits the pause", "wrong-report", /10000 ms are not listed/, 63.5, report()],
    ["rejects a report that omits a longer wait", "wrong-report", /6140 ms are not listed/, 70, report(gap)],
  ])("%s", (_, check, verdict, resumed, entry) =>
    expect(judge(check, [BEFORE, writes("db1", resumed), pause, entry])).toMatch(verdict),
  );
});

test("the chaos checker accepts commits that wait 12 s for a replica whose disk hangs", () => {
  expect(judge("commit-wait", [BEFORE, fault("stalled-disk", "replica", 50, 90), writes("db1", 63)])).toMatch(PASSES);
});

test.each([
  ["cut-from-coordinators", /only the replica's uplink/],
  ["isolate", PASSES],
])(
  "the chaos checker correctly accepts or rejects a fallback to asynchronous commits during the fault %s on the replica",
  (name, verdict) => {
    expect(
      judge("harm", [writes("db1", 0), fault(name, "replica", 50, 120), page(100, "good", "", ["sync-degraded: "])]),
    ).toMatch(verdict);
  },
);

test("the chaos checker does not report two writers for a write whose server is unknown because the connector moved its session", () => {
  const moved = [...writes(UNKNOWN_SERVER, 10, 10), ...writes(UNKNOWN_SERVER, 90, 90)];
  expect(judge("two-writers", [BEFORE, writes("db2", 70), moved])).toMatch(PASSES);
});

describe("the chaos checker gives the right verdict on the agents' rate of requests to the coordinator if the requests", () => {
  const sent = (from: number, to: number, count: number): Entry[] =>
    range(from, to).map((at) => ({ kind: "requests", atMs: at * 1_000, count }));
  const atRest = (at: number): Write[] => [{ ...writes("db1", at, at)[0]!, id: FIRST_ID_AT_REST + 1 }];
  const change = (at: number): Entry => ({ kind: "change", atMs: at * 1_000, value: "1", isDone: false });

  test.each<Case>([
    ["just fit the free plan", PASSES, [sent(1, END, 1)]],
    ["come in a burst", PASSES, [sent(1, 30, 30), sent(31, END, 0)]],
    ["come in bursts, one for each fault", PASSES, [sent(1, 90, 30), fault("reboot", "replica", 45)]],
    ["come in bursts, one for each change of the configuration", PASSES, [sent(1, 90, 30), [change(45)]]],
    ["come in a second burst after a write between episodes", PASSES, [sent(1, 90, 30), atRest(45)]],
    ["stay frequent after such a write", /172800 a day/, [sent(1, END, 2), atRest(45)]],
    ["stay frequent during one change of the configuration", /172800 a day/, [[change(20)], sent(1, END, 2)]],
    ["stay frequent", /after backlog of db2.* 172800 a day/, [fault("backlog", "replica", 20, 120), sent(1, END, 2)]],
  ])("%s", (_, verdict, parts) => expect(judge("request-rate", [writes("db1", 0), ...parts])).toMatch(verdict));
});
