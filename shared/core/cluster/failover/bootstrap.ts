/**
 * The bootstrap, which starts a dataservice's first epoch (the phase `founding`). Every member must have reported, with
 * the same system identifier. None may know an epoch, because that would mean that the coordinator's storage was
 * restored. Only the named primary may be writable. If it is still read-only, it must have all the log that the others
 * have. Until the bootstrap, agents only observe their servers.
 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { MemberName } from "../../../domain/names.ts";
import { coversPosition } from "../../../domain/position.ts";
import type { BootstrapFacts } from "../../../domain/problems/dataservice.ts";
import { getEngineFacts } from "../members/engines.ts";
import type { BootstrapBlocker } from "../state/events.ts";
import { findOwnDurability, waitsForNobody } from "../members/own-durability.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";

export type BootstrapStatus =
  | { kind: "waiting"; missing: MemberName[] }
  | { kind: "blocked"; why: BootstrapBlocker; members: MemberName[] }
  /** A primary that is already writable is adopted. A read-only one is promoted. */
  | { kind: "ready"; how: "adopt" | "promote" };

/**
 * Decides from the members' reports whether the dataservice can be bootstrapped with the named primary.
 *
 * The adoption of a writable primary never expires. Suppose that it is refused because the server is down for a moment.
 * If epoch 1 expired, another member would be promoted. The owner could then start the first server, which an agent
 * only observes before the bootstrap, and there would be two writers. Spec: FOUND-2, FOUND-10, FOUND-3
 */
export function evaluateBootstrap(state: ClusterState, { primary, isForced }: PhaseOf<"founding">): BootstrapStatus {
  const names = Object.keys(state.durable.members);
  const servers = names.map((name) => ({
    name,
    server: state.live.hosts[name]?.poll.server,
    poll: state.live.hosts[name]?.poll,
  }));
  const namesWhere = (matches: (member: (typeof servers)[number]) => boolean) =>
    servers.filter(matches).map(({ name }) => name);
  const missing = namesWhere(({ name, server }) => !server?.systemId || !server.position || !isFresh(state, name));
  if (missing.length > 0) return { kind: "waiting", missing };
  const watchOnly = namesWhere(
    ({ poll }) => !!poll?.watch && (poll.watch.lacks.length > 0 || poll.watch.manager.state === "acting"),
  );
  if (watchOnly.length > 0) return { kind: "blocked", why: "host-only-watches", members: watchOnly };
  const systems = new Set(servers.map(({ server }) => server?.systemId));
  if (systems.size > 1) return { kind: "blocked", why: "several-systems", members: names };
  // The coordinator's epoch need not be 0 here. If the adoption of a watched dataservice was begun and then withdrawn,
  // it has used up an epoch in which no member opened.
  const { epoch } = state.durable;
  const op = epoch === 0 ? 0 : state.durable.op;
  const withEpoch = namesWhere(
    ({ poll }) => !!poll && (poll.epochSeen > epoch || poll.attempted > 0 || poll.opSeen > op),
  );
  if (withEpoch.length > 0) return { kind: "blocked", why: "member-has-an-epoch", members: withEpoch };
  const writable = namesWhere(
    ({ name, server }) => name !== primary && server?.report.state === "running" && server.report.writable,
  );
  if (writable.length > 0) return { kind: "blocked", why: "another-member-is-writable", members: writable };
  // A server that does not answer may still accept writes, and no agent fences before the bootstrap.
  const unclear = namesWhere(
    ({ name, server }) => name !== primary && server?.report.state !== "running" && server?.report.state !== "stopped",
  );
  if (unclear.length > 0) return { kind: "blocked", why: "another-member-is-unclear", members: unclear };
  // Checks for synchronous replication that the operator configured by hand. Under Interrex, commits would hang or lose
  // that protection, so `durability sync` must replace it. A former cluster manager would have rewritten such a setting
  // at a failover, but no agent does. So the protection survives a failover only if every possible successor has its
  // own setting.
  const endsWithPrimary =
    !!state.durable.watch ||
    names.some((name) => !state.durable.members[name]?.neverPrimary && !findOwnDurability(state, name));
  // Nor must the default replace a setting that asks for more than it can give.
  const { durability, syncPolicy, members } = state.durable;
  const replicas = Object.values(members).filter(({ name, neverPrimary }) => name !== primary && !neverPrimary);
  const ownK = findOwnDurability(state, primary)?.k ?? 0;
  const isWeaker =
    durability === "async" ? endsWithPrimary && ownK > 0 : syncPolicy.isDefault && ownK > Math.min(1, replicas.length);
  const isLost = (name: MemberName): boolean => name === primary && isWeaker === true;
  const waiting = namesWhere(({ name }) => waitsForNobody(state, name) || isLost(name));
  if (waiting.length > 0) return { kind: "blocked", why: "commits-would-wait", members: waiting };
  const unable = namesWhere(
    ({ name }) => durability === "sync" && syncPolicy.k > getEngineFacts(state, name).maxAcknowledgements,
  );
  if (unable.length > 0) return { kind: "blocked", why: "not-synchronous", members: unable };
  const first = servers.find(({ name }) => name === primary)?.server;
  if (first?.report.state !== "running") return { kind: "blocked", why: "primary-not-running", members: [primary] };
  // With a reset server_id, the primary's writes would look like a replica's, and every replica would look diverged. A
  // read-only server is not affected, because its promotion sets a new id.
  if (first.report.writable && first.health.troubles.some(({ code }) => code === "server-id-reset"))
    return { kind: "blocked", why: "server-id-reset", members: [primary] };
  // A writable primary already has clients, so it is adopted even if another member seems to have more log. The
  // primary's report may simply be the older one.
  if (first.report.writable) return { kind: "ready", how: "adopt" };
  const own = first.position;
  const ahead = namesWhere(({ server }) => !!own && !!server?.position && !coversPosition(own, server.position));
  if (ahead.length > 0 && !isForced) return { kind: "blocked", why: "another-member-is-ahead", members: ahead };
  return { kind: "ready", how: "promote" };
}

/** Collects the values that the messages about a blocked bootstrap need. */
export function bootstrapFacts(
  state: ClusterState,
  primary: MemberName,
  members: readonly MemberName[],
): BootstrapFacts {
  const own = members.flatMap((name) => findOwnDurability(state, name) ?? []);
  const withoutPosition = members.flatMap((member) => {
    const server = state.live.hosts[member]?.poll.server;
    if (!server || server.position || !isFresh(state, member)) return [];
    const cause = server.health.troubles.find((report) => hasTrait(report, "no-position"));
    return cause ? { member, said: cause.detail } : [];
  });
  return {
    dataservice: state.durable.dataservice,
    primary,
    members,
    ...(own[0] && { setting: own[0].setting, k: Math.max(...own.map(({ k }) => k)) }),
    ...(withoutPosition.length > 0 && {
      unplaced: withoutPosition.map(({ member }) => member),
      causes: withoutPosition.map(({ said }) => said),
    }),
  };
}

/** Whether the member has polled recently. An old report does not show which server is writable now. Spec: FOUND-2 */
function isFresh(state: ClusterState, name: MemberName): boolean {
  const host = state.live.hosts[name];
  return host !== undefined && state.live.at - host.handledAt <= 3 * state.durable.settings.pollMs;
}
