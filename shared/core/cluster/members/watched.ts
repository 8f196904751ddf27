/**
 * Derives the primary and the members' states of a watched dataservice from the reports, because the coordinator stores
 * neither for it. `asIfManaged` builds the state that it would have if it were managed, so that the usual rules can
 * evaluate it. That state is only read, never stored. Spec: TRIAL-2
 */
import type { State, StateReason } from "../../../domain/datasource.ts";
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions } from "../../../domain/position.ts";
import { hasDiverged, hasReported, isReporting, isSilent } from "./datasources.ts";
import { isReplicationStalled } from "./replication.ts";
import type { ClusterState, LiveHost, MemberRecord } from "../state/state.ts";

/** A dataservice is watched from `create --watch` until the primary's agent has begun to take its server over. */
export function isWatched({ durable: { watch, phase } }: Pick<ClusterState, "durable">): boolean {
  const isOffered = phase.kind === "reigning" && phase.how === "adopt" && !phase.opened;
  return watch !== undefined && (phase.kind === "founding" || isOffered);
}

/** The reporting members whose servers accept writes. */
export function writableMembers(state: ClusterState): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => {
    const report = state.live.hosts[name]?.poll.server?.report;
    return report?.state === "running" && report.writable && isReporting(state, name);
  });
}

/**
 * Returns the only writable member, or null if there are several. If none is seen writable, it returns the last
 * primary, until that one is silent or is recorded as lost. Spec: TRIAL-2
 */
export function observedPrimary(state: ClusterState): MemberName | null {
  const [first, second] = writableMembers(state);
  if (first !== undefined) return second === undefined ? first : null;
  const { primary = null, loss = null } = state.durable.watch ?? {};
  return primary === null || loss !== null || isSilent(state, primary) ? null : primary;
}

/**
 * Returns the member that a replica is configured to replicate from. Returns null if the address that the other manager
 * has set is not known to be a member's.
 */
export function findReplicationSource({ durable, live }: ClusterState, name: MemberName): MemberName | null {
  const source = live.hosts[name]?.poll.watch?.source;
  if (!source) return null;
  const host = source.host.toLowerCase();
  const found = Object.values(durable.members).filter(
    ({ name: other, endpoint }) =>
      other !== name && endpoint?.port === source.port && [endpoint.host.toLowerCase(), other].includes(host),
  );
  return found.length === 1 ? (found[0]?.name ?? null) : null;
}

/**
 * Returns the state that a watched dataservice would have if it were managed: `primary` (by default the observed one)
 * reigns, and each member is as observed. The state of a managed dataservice is returned unchanged.
 */
export function asIfManaged(state: ClusterState, primary?: MemberName): ClusterState {
  if (!isWatched(state)) return state;
  const reigning = primary ?? observedPrimary(state);
  const asManaged = withReign(state, reigning);
  const members = Object.values(state.durable.members).map((record): [MemberName, MemberRecord] => {
    const observed = { ...record, ...roleAndState(state, asManaged, record.name, reigning) };
    const since = state.durable.watch?.since[record.name];
    return [
      record.name,
      { ...observed, sinceWallMs: since?.as === buildStateKey(observed) ? since.wallMs : state.live.wallMs },
    ];
  });
  return { ...asManaged, durable: { ...asManaged.durable, members: Object.fromEntries(members) } };
}

export function buildStateKey({ role, state, reason }: MemberRecord): string {
  return `${role} ${state} ${reason.kind}`;
}

function withReign(state: ClusterState, primary: MemberName | null): ClusterState {
  const { watch: _, ...stored } = state.durable;
  const hosts = Object.entries(state.live.hosts).map(([name, host]): [string, LiveHost] => [
    name,
    withUpstream(host, findReplicationSource(state, name) ?? primary),
  ]);
  const live = { ...state.live, hosts: Object.fromEntries(hosts) };
  const electable = Object.values(stored.members).flatMap(({ name, neverPrimary }) => (neverPrimary ? [] : [name]));
  const electorate = { ...stored.electorate, members: electable, unconfirmed: [] };
  // Whether commits wait for replicas is up to the other manager.
  const durable = { ...stored, electorate, durability: "async" as const, syncSets: [] };
  if (primary === null) {
    const last = "primary" in stored.phase ? stored.phase.primary : stored.phase.deposed;
    return { lease: null, live, durable: { ...durable, phase: { kind: "founding", primary: last, isForced: false } } };
  }
  const timeline = live.hosts[primary]?.poll.server?.position?.timeline ?? 0;
  const reign = { epoch: Math.max(1, stored.epoch), proof: "founded", timeline, opened: true } as const;
  return {
    lease: null,
    live,
    durable: {
      ...durable,
      epoch: reign.epoch,
      reigns: [{ ...reign, member: primary, parent: 0, fork: null, mintedWallMs: 0 }],
      phase: { ...reign, kind: "reigning", primary, op: stored.op, how: "adopt", isSuspected: false },
    },
  };
}

/**
 * Fills in the name of the member from which a server replicates. An agent that only watches was never told that name.
 */
function withUpstream(host: LiveHost, upstream: MemberName | null): LiveHost {
  const { server } = host.poll;
  if (!server || !("upstream" in server.receiver)) return host;
  return { ...host, poll: { ...host.poll, server: { ...server, receiver: { ...server.receiver, upstream } } } };
}

function roleAndState(
  state: ClusterState,
  asManaged: ClusterState,
  name: MemberName,
  primary: MemberName | null,
): Pick<MemberRecord, "role" | "state" | "reason"> {
  const report = state.live.hosts[name]?.poll.server?.report;
  const isLost = state.durable.watch?.primary === name && primary === null && !isInRecovery(report);
  const role = name === primary || isLost || writableMembers(state).includes(name) ? "primary" : "replica";
  const withState = (current: State, kind: Exclude<StateReason["kind"], "failed-over-to"> = "none") =>
    ({ role, state: current, reason: { kind } }) as const;
  if (!hasReported(state, name)) return withState("offline");
  const isGivenUp = !isReporting(state, name) && state.durable.watch?.loss?.member === name;
  if (isSilent(state, name) || isGivenUp) return withState("failed", "manager-stopped");
  if (report?.state === "stopped" || report?.state === "starting") return withState("failed", "dataserver-stopped");
  if (role === "primary" || primary === null) return withState("online");
  if (hasDivergedFrom(asManaged, name, primary)) return withState("failed", "diverged");
  return isReplicationStalled(asManaged, name) ? withState("failed", "not-replicating") : withState("online");
}

/**
 * Whether a replica has diverged from the primary. No reign records where the primary's log forked, so the two
 * positions are compared directly. That is impossible if their system identifiers differ.
 */
function hasDivergedFrom(asManaged: ClusterState, name: MemberName, primary: MemberName): boolean {
  const [own, other] = [name, primary].map((each) => asManaged.live.hosts[each]?.poll.server?.position);
  if (!own || own.systemId !== other?.systemId) return false;
  return hasDiverged(asManaged, name) || comparePositions(own, other) === "diverged";
}
