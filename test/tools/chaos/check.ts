/** Judges a history. It imports nothing of the product, and reads none of its logs. */
import { listHarms } from "../../support/harness/hosts/disturbances/harm.ts";
import { alarmsOf, standingAt, WRITES_LOST } from "./alarms.ts";
import { missedResumptions } from "./check-alone.ts";
import { failedCommands, unequalMembers, unrecoverable, wrongRecoveries } from "./check-data.ts";
import { longCommitWaits, needlessDegrades, needlessLosses } from "./check-durability.ts";
import { wrongForecasts } from "./check-forecasts.ts";
import { wrongReports } from "./check-incidents.ts";
import { falseAlarms, wrongHeadlines } from "./check-page.ts";
import { forbiddenReads } from "./check-reads.ts";
import { needlessRefusals } from "./check-refusals.ts";
import { costlyStates } from "./check-requests.ts";
import { changedSessions, refusedLogins } from "./check-sessions.ts";
import { clockOf, entriesOf, type Entry, UNKNOWN_SERVER, type Write } from "./history.ts";
import { listAbsences } from "./spans.ts";

/**
 * When each check fails:
 *
 * - `lost-write`: in the end an ONLINE member lacks an acknowledged row (G2). Only asynchronous replication may lose
 *   one, and only with a disk that was away
 * - `needless-refusal`: the primary's host is lost, and nobody takes over, although no commit was acknowledged without a
 *   replica and one has every row (SYNC-15)
 * - `two-writers`: a server acknowledges a write that was sent after its successor had acknowledged one (G1)
 * - `stale-read`: a read through the writers' port misses a row that was acknowledged before it was sent, unless
 *   asynchronous replication has lost that row (G9)
 * - `outage`: no write through the connector succeeds within L1's bound for a server that hangs and survives SIGKILL
 * - `commit-wait`: the pair's commits wait for more than 15 s for a replica that acknowledges nothing
 * - `not-resumed`: a server restarts while the coordinator is away, and no write succeeds before the next fault
 * - `harm`: a passing disturbance was not harmless (G8), or the pair gave up a replica that replicates
 * - `not-healed`: an operator was needed, or in the end a member is not ONLINE or has other rows
 * - `unequal-members`: in the end the checksum of a table or view, or the definition of a routine, differs on a member
 * - `wrong-recovery`: a recovered server lacks a row that was acknowledged before its target time, or has one that was
 *   sent later or that no member has
 * - `unrecoverable`: a recovery fails, or no single window of `backups` covers the run
 * - `failed-command`: a command fails that no fault disturbs, or a bad configuration is accepted
 * - `refused-login`: the application's login is refused through the connector, or by a member when all is well
 * - `changed-session`: a session's settings are neither the first primary's nor those of the last change
 * - `wrong-report`: `rex incidents` omits or invents an outage, or a lost row lies in no window that it states. For
 *   the pair also: an incident is shorter than its outage, or time that nobody observed counts as available
 * - `wrong-forecast`: the pair's primary fails, and what happens is not what `why` has said
 * - `wrong-headline`: the pair's status page says that clients can write while none can, or the reverse
 * - `false-alarm`: an alert tells of an outage while clients write, or of a second agent
 * - `request-rate`: for a minute without a new fault, the pair's agents send more requests than the free plan allows
 * - `growth`: the memory, descriptors or state directory of an agent or coordinator grow (resources.ts)
 * - `silent-outage`: for more than a minute no write succeeds and no critical alarm stands
 * - `silent-loss`: a row is lost, and no `writes-lost` stands until the end or until an operator has come
 * - `unresolved-alarm`: an alarm other than `writes-lost` still stands a minute after an episode has healed
 */
export type Check =
  | "lost-write"
  | "needless-refusal"
  | "two-writers"
  | "stale-read"
  | "outage"
  | "commit-wait"
  | "not-resumed"
  | "harm"
  | "not-healed"
  | "unequal-members"
  | "wrong-recovery"
  | "unrecoverable"
  | "failed-command"
  | "refused-login"
  | "changed-session"
  | "wrong-report"
  | "wrong-forecast"
  | "wrong-headline"
  | "false-alarm"
  | "request-rate"
  | "growth"
  | "silent-outage"
  | "silent-loss"
  | "unresolved-alarm";

export interface Violation {
  check: Check;
  detail: string;
}

/** A pause up to this length is no outage. */
const MIN_OUTAGE_MS = 1_000;
/** For so long clients may be unable to write while no critical alarm stands. */
const MAX_SILENCE_MS = 60_000;
/** Of failovers beyond the budget. */
const FIRST_DELAY_MS = 1_000;
const LONGEST_DELAY_MS = 60_000;

export function violationsOf(history: readonly Entry[]): Violation[] {
  const as = (check: Check, details: string[]) => details.map((detail) => ({ check, detail }));
  const lost = lostWrites(history);
  const forbidden = entriesOf(history, "start")[0]?.mayLose ? [] : lost;
  const getHeldBackMs = (atMs: number): number => heldBackMs(history, atMs);
  const first = forbidden.slice(0, 1).map(({ id, server, atMs }) => `row ${id}, by ${server} at ${clockOf(atMs)}`);
  return [
    ...as(
      "lost-write",
      first.map((row) => `${forbidden.length} acknowledged rows are missing; the first is ${row}`),
    ),
    ...as("lost-write", entriesOf(history, "start")[0]?.mayLose ? needlessLosses(history, lost) : []),
    ...as("needless-refusal", needlessRefusals(history, getHeldBackMs)),
    ...as("two-writers", twoWriters(history)),
    ...as("stale-read", forbiddenReads(history)),
    ...as("outage", longOutages(history)),
    ...as("commit-wait", longCommitWaits(history)),
    ...as("not-resumed", missedResumptions(history)),
    ...as("harm", [...harmfulDisturbances(history), ...harmfulChildFaults(history), ...needlessDegrades(history)]),
    ...as("not-healed", notHealed(history)),
    ...as("unequal-members", unequalMembers(history)),
    ...as("wrong-recovery", wrongRecoveries(history)),
    ...as("unrecoverable", unrecoverable(history)),
    ...as("failed-command", failedCommands(history)),
    ...as("refused-login", refusedLogins(history)),
    ...as("changed-session", changedSessions(history)),
    ...as("wrong-report", wrongReports(history, lost)),
    ...as("wrong-forecast", wrongForecasts(history, getHeldBackMs)),
    ...as("wrong-headline", wrongHeadlines(history)),
    ...as("false-alarm", falseAlarms(history)),
    ...as("request-rate", costlyStates(history)),
    ...(entriesOf(history, "listening").length === 0
      ? []
      : [
          ...as("silent-outage", silentOutages(history)),
          ...as("silent-loss", silentLoss(history, lost)),
          ...as("unresolved-alarm", unresolvedAlarms(history)),
        ]),
  ];
}

/** Those that a member lacks which is ONLINE in the end. */
export function lostWrites(history: readonly Entry[]): Write[] {
  const copies = finalCopies(history);
  return entriesOf(history, "write").filter(({ id }) => copies.some(({ ids }) => !ids.has(id)));
}

function finalCopies(history: readonly Entry[]): { server: string; ids: Set<number> }[] {
  const online = new Set(entriesOf(history, "end")[0]?.online);
  return entriesOf(history, "rows")
    .filter(({ server }) => online.has(server))
    .map(({ server, ids }) => ({ server, ids: new Set(ids) }));
}

/**
 * A server is stopped or read-only at the end of its term as primary. So the writes between two such times come all before or all
 * after those of another server. An acknowledgement that only arrives late proves nothing.
 */
function twoWriters(history: readonly Entry[]): string[] {
  const lives = new Map<string, { server: string; firstAckMs: number; lastSentMs: number }>();
  const refusals = entriesOf(history, "error").filter(({ error }) => /read-only/.test(error));
  for (const { server, life: start, sentMs, atMs } of entriesOf(history, "write")) {
    if (server === UNKNOWN_SERVER) continue;
    const life = `${start} ${refusals.findLast((each) => each.via === server && each.atMs < sentMs)?.atMs}`;
    const { firstAckMs = atMs, lastSentMs = sentMs } = lives.get(`${server} ${life}`) ?? {};
    lives.set(`${server} ${life}`, {
      server,
      firstAckMs: Math.min(firstAckMs, atMs),
      lastSentMs: Math.max(lastSentMs, sentMs),
    });
  }
  const terms = [...lives.values()].toSorted((a, b) => a.firstAckMs - b.firstAckMs);
  return terms.flatMap((old, index) =>
    terms
      .slice(index + 1)
      .filter((next) => next.firstAckMs < old.lastSentMs && old.firstAckMs < next.lastSentMs)
      .map(
        ({ server, firstAckMs }) =>
          `${old.server} acknowledged a write that was sent ${old.lastSentMs - firstAckMs} ms after ${server} had acknowledged one, at ${clockOf(firstAckMs)}`,
      ),
  );
}

/** The times in which no write through the connector was acknowledged. */
export function outagesOf(history: readonly Entry[]) {
  const writes = entriesOf(history, "write").filter(({ via }) => via === "connector");
  const faults = entriesOf(history, "fault");
  const times = [writes[0] ?? { atMs: 0 }, ...writes, ...entriesOf(history, "end")]
    .map(({ atMs }) => atMs)
    .toSorted((a, b) => a - b);
  return times.flatMap((toMs, index) => {
    const fromMs = times[index - 1] ?? toMs;
    if (toMs - fromMs <= MIN_OUTAGE_MS) return [];
    return [{ fromMs, toMs, lastFault: faults.findLast(({ atMs }) => atMs < toMs) }];
  });
}

/**
 * How long the budget may delay a failover at that time (CHOOSE-7). Clients cannot tell a failover from a switch or a restart, so every
 * new primary counts.
 */
export function heldBackMs(history: readonly Entry[], atMs: number): number {
  const budget = entriesOf(history, "start")[0]?.budget;
  if (!budget) return 0;
  const writes = entriesOf(history, "write").filter(
    ({ via, server }) => via === "connector" && server !== UNKNOWN_SERVER,
  );
  const changes = writes.filter((write, index) => {
    const { server, life } = writes[index - 1] ?? write;
    const isRecent = atMs - budget.windowMs < write.atMs && write.atMs <= atMs;
    return isRecent && (server !== write.server || life !== write.life);
  });
  const excess = changes.length - budget.failovers;
  return excess < 0 ? 0 : Math.min(LONGEST_DELAY_MS, FIRST_DELAY_MS * 2 ** excess);
}

/** L1 holds while nothing else fails: a further fault starts the count again, unless it has run out. */
function longOutages(history: readonly Entry[]): string[] {
  const faults = entriesOf(history, "fault");
  return outagesOf(history).flatMap(({ fromMs, toMs, lastFault }) => {
    const boundMs = (entriesOf(history, "start")[0]?.boundMs ?? 0) + heldBackMs(history, fromMs);
    const before = faults.findLastIndex(({ atMs }) => atMs <= fromMs);
    let dueMs = fromMs + boundMs;
    for (const { atMs, graceMs } of faults.slice(Math.max(before, 0)))
      if (atMs <= dueMs) dueMs = Math.max(fromMs, atMs + graceMs) + boundMs;
    if (toMs <= dueMs) return [];
    const after = lastFault ? `, after ${lastFault.fault} of ${lastFault.host}` : "";
    return [
      `no write for ${(toMs - fromMs) / 1_000} s from ${clockOf(fromMs)}${after}; ${(dueMs - fromMs) / 1_000} s are allowed`,
    ];
  });
}

function harmfulDisturbances(history: readonly Entry[]): string[] {
  return entriesOf(history, "disturbance").flatMap(({ name, fromMs, seen, cost }) => {
    const harms = listHarms(seen, cost);
    return harms.length === 0 ? [] : `${name} at ${clockOf(fromMs)}: ${harms.join("; ")}`;
  });
}

function harmfulChildFaults(history: readonly Entry[]): string[] {
  return entriesOf(history, "child-fault").flatMap(({ name, fromMs, atMs, wasShown }) => {
    const writes = entriesOf(history, "write").filter((each) => each.atMs > fromMs - MIN_OUTAGE_MS && each.atMs < atMs);
    const primaries = new Set(
      writes.flatMap(({ server, life }) => (server === UNKNOWN_SERVER ? [] : `${server} ${life}`)),
    );
    const harms = [
      ...(primaries.size > 1 ? ["the primary has changed"] : []),
      ...(wasShown ? [] : ["`ls` did not show it"]),
    ];
    return harms.map((harm) => `${name} at ${clockOf(fromMs)}: ${harm}`);
  });
}

function notHealed(history: readonly Entry[]): string[] {
  const people = entriesOf(history, "person").map(({ atMs, why }) => `a person was needed at ${clockOf(atMs)}: ${why}`);
  const [[start], [end]] = [entriesOf(history, "start"), entriesOf(history, "end")];
  if (!start || !end) return [...people, "the run did not reach its end, so lost writes were not looked for"];
  const copies = finalCopies(history);
  const all = new Set(copies.flatMap(({ ids }) => [...ids]));
  const members = start.members.flatMap((member) => {
    if (!end.online.includes(member)) return [`${member} is not ONLINE in the end`];
    const copy = copies.find(({ server }) => server === member);
    if (!copy) return [`the rows of ${member} could not be read`];
    return copy.ids.size < all.size ? [`${member} lacks ${all.size - copy.ids.size} rows that another member has`] : [];
  });
  return [...people, ...members];
}

/**
 * The parts of outages in which no critical alarm stood. One that is resolved too early starts the count again. So does the return of
 * the pair's only coordinator, whose absence a heartbeat reports.
 */
export function silencesOf(history: readonly Entry[]): { fromMs: number; toMs: number }[] {
  const critical = [
    ...alarmsOf(history).filter(({ severity, code }) => severity === "critical" && code !== WRITES_LOST),
    ...listAbsences(history),
  ].toSorted((a, b) => a.fromMs - b.fromMs);
  return outagesOf(history).flatMap((outage) => {
    const silences = [];
    let { fromMs } = outage;
    for (const alarm of critical.filter((each) => each.fromMs < outage.toMs)) {
      if (alarm.fromMs > fromMs) silences.push({ fromMs, toMs: alarm.fromMs });
      fromMs = Math.max(fromMs, alarm.toMs);
    }
    if (fromMs < outage.toMs) silences.push({ fromMs, toMs: outage.toMs });
    return silences;
  });
}

function silentOutages(history: readonly Entry[]): string[] {
  return silencesOf(history)
    .filter(({ fromMs, toMs }) => toMs - fromMs > MAX_SILENCE_MS)
    .map(
      ({ fromMs, toMs }) => `no write and no critical alarm for ${(toMs - fromMs) / 1_000} s from ${clockOf(fromMs)}`,
    );
}

/** The alarm must stand after the write, and until the end or until a person has come. */
function silentLoss(history: readonly Entry[], lost: readonly Write[]): string[] {
  const people = entriesOf(history, "person");
  const kept = alarmsOf(history).filter(
    ({ code, fromMs, toMs }) =>
      code === WRITES_LOST && (toMs === Infinity || people.some(({ atMs }) => fromMs <= atMs && atMs <= toMs)),
  );
  const untold = lost.filter(({ atMs }) => !kept.some(({ toMs }) => atMs < toMs));
  return untold
    .slice(0, 1)
    .map(
      ({ id, atMs }) => `no problem stood for ${untold.length} lost rows; the first is row ${id}, at ${clockOf(atMs)}`,
    );
}

/** Judged after each episode: the same problem in a later one would resolve it. */
function unresolvedAlarms(history: readonly Entry[]): string[] {
  const all = entriesOf(history, "well").flatMap(({ atMs }) => standingAt(history, atMs));
  const details = all.map(
    ({ code, member, fromMs }) =>
      `${code}${member === null ? "" : ` of ${member}`}, raised at ${clockOf(fromMs)}, was not resolved when all was well`,
  );
  return [...new Set(details)];
}
