/**
 * Computes how long an agent waits after a poll that got no reply. Cloudflare bills each request, so a failing
 * coordinator must not get many more than a healthy one. But a host that was merely cut off must be heard again within
 * moments, or it would tolerate less. Spec: NET-1, ALONE-1
 */
import { DEFAULT_SETTINGS } from "../../domain/settings.ts";
import { SHORT_LEASE_POLL_MS } from "../../domain/short-lease.ts";
import { TIMINGS } from "../../domain/timing.ts";

/** The shortest delay while a lease or a connector's route runs, which expires unless a reply renews it. */
const URGENT_RETRY_MS = 100;
const IDLE_RETRY_MS = 1_000;
/** The longest delay of an agent that has never been told a poll interval. No timing takes it for silent. */
const UNKNOWN_INTERVAL_MS = 5_000;
/** If nothing has responded for this long, every timing's tolerance is over, and hurrying helps no more. */
const DISTURBANCE_MS = 30_000;
/**
 * The agent may not know its interval at rest, because an operation was under way. So in a long
 * outage every agent slows down, by 1 ms in this many, until it polls as with `economy`.
 */
const OUTAGE_MS_PER_PAUSE_MS = 600;

export interface FailedPoll {
  /** The time since the first of the polls that have failed. */
  failingMs: number;
  /** For how long polls have got no response at all. Null if this one has got an error. */
  silentMs: number | null;
  /** The longest interval that recent replies have named. Null if there was no reply. */
  nextPollMs: number | null;
  /** What is left of the lease of a writable primary. Null on other hosts. */
  leaseMs: number | null;
  letsClientsThrough: boolean;
}

export function computeRetryMs(failed: FailedPoll): number {
  const { failingMs, silentMs, leaseMs, letsClientsThrough } = failed;
  const isUrgent = leaseMs !== null || letsClientsThrough;
  const minMs = isUrgent ? URGENT_RETRY_MS : IDLE_RETRY_MS;
  if (silentMs !== null && silentMs < DISTURBANCE_MS) return minMs;
  // An error shows that the network works, so the host is as safe as after a reply. Without a response it asks twice as
  // often, because it may be the one that is cut off when the coordinator returns.
  const intervalMs = findRestingIntervalMs(failed) / (silentMs === null ? 1 : 2);
  const outagePauseMs = Math.min(failingMs / OUTAGE_MS_PER_PAUSE_MS, TIMINGS.economy.pollMs, (leaseMs ?? Infinity) / 3);
  // A lease that no promises extend needs the coordinator's first reply.
  return Math.floor(Math.max(minMs, outagePauseMs, Math.min(failingMs / 4, intervalMs, (leaseMs ?? Infinity) / 2)));
}

function findRestingIntervalMs({ nextPollMs }: FailedPoll): number {
  if (nextPollMs === null) return UNKNOWN_INTERVAL_MS;
  // A shorter interval was meant for an operation.
  return nextPollMs >= SHORT_LEASE_POLL_MS ? nextPollMs : DEFAULT_SETTINGS.pollMs;
}
