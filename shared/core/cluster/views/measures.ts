/** Measurements for monitoring, in addition to the status that `ls` shows. No decision depends on them. */
import type { HostName, MemberName } from "../../../domain/names.ts";
import { toLogAmount, type LogAmount, recordsEnd } from "../../../domain/position.ts";
import { activePrimary } from "../members/datasources.ts";
import type { FailoverTimes } from "../../../domain/failover-times.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import type { ClusterState } from "../state/state.ts";
import { asIfManaged } from "../members/watched.ts";

export interface Measures {
  /** How long the primary may still write, as the coordinator counts it: infinite in MAINTENANCE, 0 without a primary. */
  leaseLeftMs: number;
  /** When each agent last polled, on the wall clock. */
  heardWallMs: Record<HostName, number>;
  /** How much of the primary's log each replica has not applied; null where that is not known. */
  lags: Record<MemberName, LogAmount | null>;
  /** Whether each member is configured never to become the primary. */
  neverPrimary: Record<MemberName, boolean>;
  failoverTimes: Omit<FailoverTimes, "current">;
}

export function computeMeasures(stored: ClusterState): Measures {
  const state = asIfManaged(stored);
  const { durable, live } = state;
  const primary = activePrimary(state);
  const { current: _, ...failoverTimes } = durable.failoverTimes;
  const lastPolls = Object.entries(live.hosts).map(([host, { handledAt }]) => [
    host,
    live.wallMs - (live.at - handledAt),
  ]);
  const replicas = Object.values(durable.members).filter(({ name }) => name !== primary);
  return {
    leaseLeftMs: primary === null ? 0 : leaseLeftMs(state),
    heardWallMs: Object.fromEntries(lastPolls) as Record<HostName, number>,
    lags: Object.fromEntries(replicas.map(({ name }) => [name, computeLag(state, primary, name)])),
    neverPrimary: Object.fromEntries(Object.values(durable.members).map((each) => [each.name, each.neverPrimary])),
    failoverTimes,
  };
}

function leaseLeftMs(state: ClusterState): number {
  const { lease, live } = state;
  if (!lease) return 0;
  return hasNoExpiry(state) ? Infinity : Math.max(0, live.leaseAt + lease.ttlMs - live.at);
}

function computeLag({ live }: ClusterState, primary: MemberName | null, replica: MemberName): LogAmount | null {
  const end = primary === null ? null : live.hosts[primary]?.poll.server?.position;
  const applied = live.hosts[replica]?.poll.server?.applied;
  return end && typeof applied === "number" ? toLogAmount(end, Math.max(0, recordsEnd(end) - applied)) : null;
}
