/** Evaluates the measurements of `rex coordinator check` against the limits that the settings imply. */
import type { TimedPoll } from "#shared/domain/coordinator-check.ts";
import { DEFAULT_SETTINGS, type Settings } from "#shared/domain/settings.ts";
import { TIMING_NAMES, TIMINGS } from "#shared/domain/timing.ts";
import { failoverLimitMs, type ScenarioResult, type SimulatedFailover } from "./scenario.ts";

export type CheckVerdict = "ok" | "warning" | "failed";

export interface Latency {
  count: number;
  medianMs: number;
  longestMs: number;
  limitMs: number;
  /** The limit minus the longest measurement. */
  marginMs: number;
  /** The setting or formula that determines the limit. */
  setting: string;
}

export interface CheckLine {
  code: string;
  what: string;
  verdict: CheckVerdict;
  /** Null if this line is not about a latency, or if none could be measured. */
  latency: Latency | null;
  detail: string;
  remedy: string;
}

/** A lease survives a lost poll, so one poll in this many may be late or lost. */
const TOLERATED_ONE_IN = 20;
/** The fraction of the poll timeout that a typical poll may take without a warning. */
const COMFORTABLE_SHARE = 0.6;
/** The lease firewall counts in whole seconds. */
const FIREWALL_STEP_MS = 1_000;
const FIX_POLLS_FIRST = "fix the polls first; if they are within limits, see the coordinator's log";

export function worstVerdict(lines: readonly CheckLine[]): CheckVerdict {
  return (["failed", "warning"] as const).find((bad) => lines.some(({ verdict }) => verdict === bad)) ?? "ok";
}

export function evaluateCheck(result: ScenarioResult, settings: Settings): CheckLine[] {
  const answered = result.polls.filter(({ failure }) => failure === null);
  const [first, later] = [answered.filter(({ isFirst }) => isFirst), answered.filter(({ isFirst }) => !isFirst)];
  const renewals = later.filter(({ leaseEpoch }) => leaseEpoch !== null);
  const { pollTimeoutMs, ttlMs, suspicionMs } = settings;
  const slower = suggestSlowerTiming(
    settings,
    Math.max(usualMs(listDurations(later)), usualMs(listDurations(renewals))),
  );
  const timeout = { limitMs: pollTimeoutMs, setting: "poll_timeout_ms", remedy: slower };
  const twice = { limitMs: 2 * pollTimeoutMs, setting: "2 x poll_timeout_ms" };
  return [
    ...evaluateLatency("first-poll", "first poll, with connecting", listDurations(first), {
      ...twice,
      verdict: "warning",
      detail: "an agent would give up its first poll on a new connection",
      remedy: suggestSlowerTiming(settings, Math.max(0, ...listDurations(first)) / 2),
    }),
    ...evaluatePolls("poll", "poll", listDurations(later), timeout),
    ...evaluatePolls("renewal", "poll that renews the lease", listDurations(renewals), timeout),
    ...evaluateLatency("lease-age", "age of the lease at its renewal", leaseAges(answered), {
      limitMs: ttlMs - FIREWALL_STEP_MS,
      setting: "ttl_ms - 1 s",
      verdict: "failed",
      detail: "the primary would depend on the promises of all replicas, or close its port",
      remedy: slower,
    }),
    ...evaluateLatency("silence", "time between an agent's replies", silences(answered), {
      limitMs: suspicionMs,
      setting: "suspicion_ms",
      verdict: "warning",
      detail: "with synchronous durability a healthy primary could be suspected",
      remedy: slower,
    }),
    ...result.failovers.flatMap((failover) => evaluateFailover(failover, settings)),
    ...evaluateStream(result, twice),
    ...evaluateAgentTimeout(settings, usualMs(listDurations(later))),
    evaluateLostPolls(result.polls),
    evaluateSuccession(result),
  ];
}

type Limit = Pick<Latency, "limitMs" | "setting">;
type LineOutcome = Pick<CheckLine, "verdict" | "detail" | "remedy">;

const OK: LineOutcome = { verdict: "ok", detail: "", remedy: "" };

/**
 * Builds the line for one latency, or no line if there are no values. The given verdict, detail and remedy apply only
 * if a value exceeds the limit.
 */
function evaluateLatency(
  code: string,
  what: string,
  valuesMs: number[],
  { limitMs, setting, ...overLimit }: Limit & LineOutcome,
): CheckLine[] {
  if (valuesMs.length === 0) return [];
  const [medianMs, longestMs] = [quantile(valuesMs, 0.5), quantile(valuesMs, 1)];
  const latency = { count: valuesMs.length, medianMs, longestMs, limitMs, marginMs: limitMs - longestMs, setting };
  return [{ code, what, latency, ...(longestMs > limitMs ? overLimit : OK) }];
}

function evaluatePolls(code: string, what: string, valuesMs: number[], limit: Limit & { remedy: string }): CheckLine[] {
  const late = valuesMs.filter((ms) => Math.ceil(ms) > limit.limitMs).length;
  const detail = `${late} of ${valuesMs.length} took longer than an agent waits`;
  const lines = evaluateLatency(code, what, valuesMs, {
    ...limit,
    verdict: computeSeverity(late, valuesMs.length),
    detail,
  });
  const [line] = lines;
  if (!line || late > 0 || quantile(valuesMs, 0.5) <= COMFORTABLE_SHARE * limit.limitMs) return lines;
  return [{ ...line, verdict: "warning", detail: "most leave little margin", remedy: limit.remedy }];
}

function computeSeverity(bad: number, all: number): CheckVerdict {
  return bad > Math.max(1, all / TOLERATED_ONE_IN) || bad === all ? "failed" : "warning";
}

function evaluateFailover({ fault, atMs, to }: SimulatedFailover, settings: Settings): CheckLine[] {
  const isLost = fault === "host-lost";
  return evaluateLatency(
    fault,
    `failover after a ${isLost ? "lost host" : "killed server"}`,
    to ? [to.atMs - atMs] : [],
    {
      limitMs: failoverLimitMs(fault, settings),
      setting: isLost ? "ttl_ms + margin_ms + failover_ms" : "failover_ms",
      verdict: "failed",
      detail: "it took too long",
      remedy: FIX_POLLS_FIRST,
    },
  );
}

/**
 * Evaluates how quickly the event stream delivered the failover event. A problem here is only a warning, because agents
 * do not use long-lived requests.
 */
function evaluateStream({ stream, failovers: [failover] }: ScenarioResult, limit: Limit): CheckLine[] {
  if (!stream || !failover?.to) return [];
  const [code, what] = ["event-stream", "event on a held request"];
  const remedy = "let proxies pass /events/stream unbuffered, and hold it for a minute; no failover depends on that";
  if ("detail" in stream) return [{ code, what, verdict: "warning", latency: null, detail: stream.detail, remedy }];
  const detail = "the status page shows events late";
  return evaluateLatency(code, what, [stream.atMs - failover.to.atMs], {
    ...limit,
    verdict: "warning",
    detail,
    remedy,
  });
}

/** Warns if the agents need a longer timeout. They read it from agent.toml, regardless of the dataservice's setting. */
function evaluateAgentTimeout({ pollTimeoutMs }: Settings, usual: number): CheckLine[] {
  const defaultMs = DEFAULT_SETTINGS.pollTimeoutMs;
  if (pollTimeoutMs <= defaultMs || usual <= COMFORTABLE_SHARE * defaultMs || usual > pollTimeoutMs) return [];
  const detail = `polls take up to ${usual} ms, and by default an agent waits ${defaultMs} ms`;
  const remedy = `make sure that each agent.toml has poll_timeout_ms = ${pollTimeoutMs}`;
  return [
    { code: "agent-timeout", what: "the agents' own timeout", verdict: "warning", latency: null, detail, remedy },
  ];
}

function evaluateLostPolls(polls: readonly TimedPoll[]): CheckLine {
  const head = { code: "lost-polls", what: "lost polls", latency: null };
  const lost = polls.flatMap(({ failure }) => failure ?? []);
  const [last, share] = [lost.at(-1), `${lost.length} of ${polls.length}`];
  if (!last) return { ...head, ...OK, detail: share };
  const verdict = computeSeverity(lost.length, polls.length);
  return { ...head, verdict, detail: `${share}; the last: ${last.detail}`, remedy: last.remedy };
}

function evaluateSuccession({ openings, failovers, violations, timedOutStep }: ScenarioResult): CheckLine {
  const head = { code: "succession", what: "succession", latency: null };
  const failed = (detail: string, remedy: string): CheckLine => ({ ...head, verdict: "failed", detail, remedy });
  const order = openings.map(({ member, epoch }) => `${member} in epoch ${epoch}`).join(", ");
  const isRepeated = openings.some(({ epoch }, index) => epoch <= (openings[index - 1]?.epoch ?? 0));
  const broken = [...violations, ...(isRepeated ? [`an epoch did not grow: ${order}`] : [])];
  if (broken.length > 0) return failed(broken.join("; "), "do not use this coordinator, and report this with its log");
  if (timedOutStep !== null) return failed(timedOutStep, FIX_POLLS_FIRST);
  if (openings.length !== failovers.length + 1 || failovers.some(({ from, to }) => from.member === to?.member))
    return failed(`not exactly one successor for each fault: ${order}`, FIX_POLLS_FIRST);
  return { ...head, ...OK, detail: `${order}; never two leases at once` };
}

/** Returns the remedy that raises the timing settings far enough for polls that take `pollMs`. */
function suggestSlowerTiming(settings: Settings, pollMs: number): string {
  const neededMs = Math.max(settings.pollTimeoutMs + 1, pollMs / COMFORTABLE_SHARE);
  const name = TIMING_NAMES.find(
    (each) => TIMINGS[each].pollTimeoutMs >= neededMs && TIMINGS[each].ttlMs >= settings.ttlMs,
  );
  const timeoutMs = name ? TIMINGS[name].pollTimeoutMs : Math.ceil(neededMs / 500) * 500;
  // Each setting grows by three times the increase of the poll timeout. A host may then be silent for as long as
  // before, and the lease stays 50% longer than two poll timeouts.
  const scaled = (key: "ttlMs" | "silentMs" | "suspicionMs") =>
    Math.max(settings[key], TIMINGS.distant[key] + 3 * (timeoutMs - TIMINGS.distant.pollTimeoutMs));
  const args = name
    ? `timing ${name}`
    : `poll_timeout_ms ${timeoutMs} ttl_ms ${scaled("ttlMs")} silent_ms ${scaled("silentMs")} suspicion_ms ${scaled("suspicionMs")}`;
  const isRaised = timeoutMs > DEFAULT_SETTINGS.pollTimeoutMs;
  const agents = isRaised ? `, and write poll_timeout_ms = ${timeoutMs} into each agent.toml` : "";
  return `run \`rex set ${args}\`${agents}; or use a nearer coordinator`;
}

/** Returns each lease's age when it was renewed: from sending the poll that granted it to the reply that renewed it. */
function leaseAges(answered: readonly TimedPoll[]): number[] {
  const grants = answered.filter(({ leaseEpoch }) => leaseEpoch !== null);
  return pairWithPrevious(grants, ({ leaseEpoch }) => leaseEpoch).map(
    ([before, poll]) => replyTimeMs(poll) - before.sentMs,
  );
}

function silences(answered: readonly TimedPoll[]): number[] {
  return pairWithPrevious(answered, ({ member }) => member).map(
    ([before, poll]) => replyTimeMs(poll) - replyTimeMs(before),
  );
}

/** Pairs each poll with the previous poll that has the same key. */
function pairWithPrevious(polls: readonly TimedPoll[], getKey: (poll: TimedPoll) => unknown): [TimedPoll, TimedPoll][] {
  const last = new Map<unknown, TimedPoll>();
  return polls.flatMap((poll): [TimedPoll, TimedPoll][] => {
    const before = last.get(getKey(poll));
    last.set(getKey(poll), poll);
    return before ? [[before, poll]] : [];
  });
}

function replyTimeMs({ sentMs, tookMs }: TimedPoll): number {
  return sentMs + tookMs;
}

function listDurations(polls: readonly TimedPoll[]): number[] {
  return polls.map(({ tookMs }) => tookMs);
}

/** Returns the longest value after leaving out the tolerated outliers (the 95th percentile). */
function usualMs(valuesMs: readonly number[]): number {
  return quantile(valuesMs, 1 - 1 / TOLERATED_ONE_IN);
}

/** Returns the quantile, rounded up to whole milliseconds, or 0 if there are no values. */
function quantile(valuesMs: readonly number[], share: number): number {
  return Math.ceil(valuesMs.toSorted((a, b) => a - b)[Math.ceil(share * valuesMs.length) - 1] ?? 0);
}
