/**
 * What is observed of a watched dataservice. The coordinator stores no reign and no member's state for it. So that the rules of a
 * managed one can judge it all the same, `asIfManaged` makes the state that it would have. That state is only read, never stored.
 * Spec: TRIAL-2
 */
import type { State, StateReason } from "../../../domain/datasource.ts";
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions } from "../../../domain/position.ts";
import { hasDiverged, hasReported, isHeard, isSilent } from "../datasources.ts";
import { standsStill } from "../replication.ts";
import type { ClusterState, LiveHost, MemberRecord } from "../state.ts";

/** From `create --watch` until the primary's agent has begun to take its server over. */
export function isWatched({ durable: { watch, phase } }: Pick<ClusterState, "durable">): boolean {
  const isOffered = phase.kind === "reigning" && phase.how === "adopt" && !phase.opened;
  return watch !== undefined && (phase.kind === "founding" || isOffered);
}

/** The members that are heard, and whose servers accept writes. */
export function writableMembers(state: ClusterState): MemberName[] {
  return Object.keys(state.durable.members).filter((name) => {
    const report = state.live.hosts[name]?.poll.server?.report;
    return report?.state === "running" && report.writable && isHeard(state, name);
  });
}

/** The only writable member. The last one stays the primary while its server is not seen, until that counts as a loss. */
export function observedPrimary(state: ClusterState): MemberName | null {
  const [first, second] = writableMembers(state);
  if (first !== undefined) return second === undefined ? first : null;
  const { primary = null, loss = null } = state.durable.watch ?? {};
  return primary === null || loss !== null || isSilent(state, primary) ? null : primary;
}

/** The member that a replica is set to replicate from; null if the other manager's address for it is not known to be a member's. */
export function sourceOf({ durable, live }: ClusterState, name: MemberName): MemberName | null {
  const source = live.hosts[name]?.poll.watch?.source;
  if (!source) return null;
  const host = source.host.toLowerCase();
  const found = Object.values(durable.members).filter(
    ({ name: other, endpoint }) =>
      other !== name && endpoint?.port === source.port && [endpoint.host.toLowerCase(), other].includes(host),
  );
  return found.length === 1 ? (found[0]?.name ?? null) : null;
}

/** The state with `primary` as the one that reigns, and each member as it is observed. Any other state is returned as it is. */
export function asIfManaged(state: ClusterState, primary?: MemberName): ClusterState {
  if (!isWatched(state)) return state;
  const reigning = primary ?? observedPrimary(state);
  const seen = withReign(state, reigning);
  const members = Object.values(state.durable.members).map((record): [MemberName, MemberRecord] => {
    const observed = { ...record, ...roleAndState(state, seen, record.name, reigning) };
    const since = state.durable.watch?.since[record.name];
    return [
      record.name,
      { ...observed, sinceWallMs: since?.as === keyOf(observed) ? since.wallMs : state.live.wallMs },
    ];
  });
  return { ...seen, durable: { ...seen.durable, members: Object.fromEntries(members) } };
}

export function keyOf({ role, state, reason }: MemberRecord): string {
  return `${role} ${state} ${reason.kind}`;
}

function withReign(state: ClusterState, primary: MemberName | null): ClusterState {
  const { watch: _, ...stored } = state.durable;
  const hosts = Object.entries(state.live.hosts).map(([name, host]): [string, LiveHost] => [
    name,
    withUpstream(host, sourceOf(state, name) ?? primary),
  ]);
  const live = { ...state.live, hosts: Object.fromEntries(hosts) };
  const electable = Object.values(stored.members).flatMap(({ name, neverPrimary }) => (neverPrimary ? [] : [name]));
  const electorate = { ...stored.electorate, members: electable, unconfirmed: [] };
  // How commits wait is the other manager's business.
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

/** An agent that only observes was never told the name of its server's upstream. */
function withUpstream(host: LiveHost, upstream: MemberName | null): LiveHost {
  const { server } = host.poll;
  if (!server || !("upstream" in server.receiver)) return host;
  return { ...host, poll: { ...host.poll, server: { ...server, receiver: { ...server.receiver, upstream } } } };
}

function roleAndState(
  state: ClusterState,
  seen: ClusterState,
  name: MemberName,
  primary: MemberName | null,
): Pick<MemberRecord, "role" | "state" | "reason"> {
  const report = state.live.hosts[name]?.poll.server?.report;
  const isLost = state.durable.watch?.primary === name && primary === null && !isInRecovery(report);
  const role = name === primary || isLost || writableMembers(state).includes(name) ? "primary" : "replica";
  const is = (now: State, kind: Exclude<StateReason["kind"], "failed-over-to"> = "none") =>
    ({ role, state: now, reason: { kind } }) as const;
  if (!hasReported(state, name)) return is("offline");
  const isGivenUp = !isHeard(state, name) && state.durable.watch?.loss?.member === name;
  if (isSilent(state, name) || isGivenUp) return is("failed", "manager-stopped");
  if (report?.state === "stopped" || report?.state === "starting") return is("failed", "dataserver-stopped");
  if (role === "primary" || primary === null) return is("online");
  if (hasLeft(seen, name, primary)) return is("failed", "diverged");
  return standsStill(seen, name) ? is("failed", "not-replicating") : is("online");
}

/** No reign says where the primary's log has forked, so the two logs are compared. Those of two systems cannot be. */
function hasLeft(seen: ClusterState, name: MemberName, primary: MemberName): boolean {
  const [own, other] = [name, primary].map((each) => seen.live.hosts[each]?.poll.server?.position);
  if (!own || own.systemId !== other?.systemId) return false;
  return hasDiverged(seen, name) || comparePositions(own, other) === "diverged";
}
