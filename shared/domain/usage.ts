/**
 * Forecasts what a dataservice at rest uses of a Cloudflare account in a day, and says which plan it needs. This is only
 * advice for operators: no decision depends on it.
 *
 * The rates come from `npm run bench:meter`, and a test compares the forecast with its count. Duration is left out,
 * because even an object that is active all day stays within the free plan.
 */
import { pluralize } from "./plural.ts";
import { isShortLease, renewalThresholdMs, SHORT_LEASE_POLL_MS } from "./short-lease.ts";
import { type Timing, TIMINGS } from "./timing.ts";
import { DAY_MS } from "./tolerance.ts";

export interface DailyUse {
  workerRequests: number;
  objectRequests: number;
  rowsRead: number;
  rowsWritten: number;
}

export const FREE_PLAN_LIMITS: Readonly<DailyUse> = {
  workerRequests: 100_000,
  objectRequests: 100_000,
  rowsRead: 5_000_000,
  rowsWritten: 100_000,
};

/** The rest of each limit is left for failovers, consoles and status pages. */
const MAX_FREE_PERCENT = 75;
const MINUTES = 1_440;

/** What each of these uses once. */
const RATES = {
  poll: { workerRequests: 1, objectRequests: 1, rowsRead: 1 },
  renewal: { rowsRead: 1, rowsWritten: 1 },
  /** A scrape of all dataservices, the samples for the charts, and the moves of the alarm. */
  minute: { workerRequests: 1, objectRequests: 2, rowsRead: 15, rowsWritten: 3 },
  heartbeat: { rowsRead: 4 },
  /** A minute of a standby coordinator's comparisons. */
  standby: { workerRequests: 77, objectRequests: 77, rowsRead: 320 },
} satisfies Record<string, Partial<DailyUse>>;

export interface Workload {
  /** The number of members and routers. */
  agents: number;
  /** The number of heartbeat webhooks. */
  heartbeats: number;
  hasStandby: boolean;
}

export interface UsageForecast {
  day: DailyUse;
  freePlanPercent: number;
  plan: "free" | "paid";
  detail: string;
  remedy: string;
  commands: string[];
}

export function forecastUsage(timing: Timing, workload: Workload): UsageForecast {
  const day = computeDailyUse(timing, workload);
  const freePlanPercent = computeFreePlanPercent(day);
  const plan = freePlanPercent <= MAX_FREE_PERCENT ? "free" : "paid";
  const [requests, rows] = [day.objectRequests, day.rowsWritten].map(formatThousands);
  const callers = `${pluralize(workload.agents, "agent")}${workload.hasStandby ? ", a standby" : ""} and a scrape each minute`;
  const detail = `On Cloudflare, ${callers} make about ${requests} requests and write ${rows} rows a day: ${freePlanPercent}% of the free plan.`;
  const forecast = { day, freePlanPercent, plan, detail, commands: [] } satisfies Partial<UsageForecast>;
  if (plan === "free")
    return { ...forecast, remedy: "The free plan is enough, with this timing and nothing else in the account." };
  const verdict =
    freePlanPercent > 100
      ? `This needs the paid plan: the free one stops failovers after ${Math.round(2_400 / freePlanPercent)} hours of each day.`
      : "This needs the paid plan: the free one leaves too little for failovers and consoles.";
  const economyPercent = computeFreePlanPercent(computeDailyUse(TIMINGS.economy, workload));
  if (economyPercent > MAX_FREE_PERCENT) return { ...forecast, remedy: verdict };
  const remedy = `${verdict} After \`set timing economy\` the free plan is enough, at ${economyPercent}%.`;
  return { ...forecast, remedy, commands: ["set timing economy"] };
}

function computeDailyUse({ ttlMs, pollMs }: Timing, { agents, heartbeats, hasStandby }: Workload): DailyUse {
  const intervalMs = isShortLease(ttlMs) ? Math.min(pollMs, SHORT_LEASE_POLL_MS) : pollMs;
  const pollsPerRenewal = Math.max(1, Math.ceil((ttlMs - renewalThresholdMs(ttlMs)) / intervalMs));
  const times: [Partial<DailyUse>, number][] = [
    [RATES.poll, (agents * DAY_MS) / intervalMs],
    [RATES.renewal, DAY_MS / intervalMs / pollsPerRenewal],
    [RATES.minute, MINUTES],
    [RATES.heartbeat, heartbeats * MINUTES],
    [RATES.standby, hasStandby ? MINUTES : 0],
  ];
  const sum = (key: keyof DailyUse): number =>
    Math.round(times.reduce((total, [rate, count]) => total + (rate[key] ?? 0) * count, 0));
  return {
    workerRequests: sum("workerRequests"),
    objectRequests: sum("objectRequests"),
    rowsRead: sum("rowsRead"),
    rowsWritten: sum("rowsWritten"),
  };
}

/** Returns the use of the limit that is reached first. */
function computeFreePlanPercent(day: DailyUse): number {
  const keys = Object.keys(FREE_PLAN_LIMITS) as (keyof DailyUse)[];
  return Math.ceil(Math.max(...keys.map((key) => (100 * day[key]) / FREE_PLAN_LIMITS[key])));
}

function formatThousands(count: number): string {
  return (Math.round(count / 1_000) * 1_000).toLocaleString("en-US");
}
