/**
 * Adds, changes, replaces and removes hosts while a dataservice runs.
 *
 * A new member takes no part in leases, promises or elections until its agent has reported. It becomes ONLINE like any
 * replica. It can be elected once the primary has confirmed a new electorate (the list of electable members) that
 * includes it. A removed member is forgotten: its agent is refused, and its server stays read-only.
 */
import type { Loss } from "../../../domain/loss.ts";
import { type HostName, type MemberName, type SiteName } from "../../../domain/names.ts";
import { emit, member, nextOp, setIdentity, setMember, type StepContext } from "../state/context.ts";
import { hasReported, isReporting, isReignChanging, isSilent, activePrimary } from "../members/datasources.ts";
import { refuseIfAcknowledgerLeaves, refuseIfAcknowledgerNeeded } from "../durability/too-few.ts";
import { barHost } from "../identity/barred-hosts.ts";
import { forgetReports, hasReleased } from "../identity/duplicate-agents.ts";
import { identityForReplacement } from "../identity/replaced-hosts.ts";
import { yieldToOperator } from "../operations/rejoin.ts";
import { transferLosses } from "../operations/lost-writes.ts";
import { removeFromElectorate } from "../lease/electorate.ts";
import {
  type ClusterResponse,
  refused,
  refuseWhileRestoring,
  refuseOperationUnderWay,
  refuseUnknownMember,
} from "../state/responses.ts";
import { type MemberRecord, NEW_IDENTITY } from "../state/state.ts";
import { isRestoring } from "../state/voucher.ts";
import type { HostChange, HostsEvent } from "../../../domain/host-change.ts";
import { lastPrimary } from "../members/sites.ts";

/** The most members that a dataservice may have, and the most hosts that run only a connector. */
export const MAX_MEMBERS = 15;
export const MAX_ROUTERS = 100;

const DONE: ClusterResponse = { kind: "none" };

/** Makes the change, or refuses it. Spec: HOSTS-1 */
export function changeHosts(ctx: StepContext, { change, by }: Pick<HostsEvent, "change" | "by">): ClusterResponse {
  // Two changes are allowed at any time, even during an operation: taking a connector offline or online, and shutting
  // out (barring) a host whose last token was revoked.
  if (change.kind === "order-connector") return orderConnector(ctx, change, by);
  if (change.kind === "bar-host") {
    barHost(ctx, change.name);
    return DONE;
  }
  if (isRestoring(ctx)) return refuseWhileRestoring(ctx);
  yieldToOperator(ctx);
  if (ctx.durable.operation !== null) return refuseOperationUnderWay(ctx);
  switch (change.kind) {
    case "add-member":
      return addMember(ctx, change, by);
    case "remove-member":
      return removeMember(ctx, change, by);
    case "replace-member":
      return refuseReplacement(ctx, change) ?? replaceHost(ctx, change.name, by);
    case "set-member":
      return changeMember(ctx, change, by);
    case "add-router":
      return addRouter(ctx, change, by);
    case "set-site":
      return refuseSite(ctx, change) ?? setSite(ctx, change, by);
    case "remove-router":
      return removeRouter(ctx, change.name, by);
  }
}

function refuseSite(
  ctx: StepContext,
  { hosts, site }: Extract<HostChange, { kind: "set-site" }>,
): ClusterResponse | null {
  const movesMember = hosts.some((host) => Object.hasOwn(ctx.durable.members, host));
  return (site === null ? null : refuseSiteName(ctx, site)) ?? (movesMember ? refuseSiteChange(ctx) : null);
}

/** Refuses a site that is named like a host. `added` is a host that is about to be added. */
function refuseSiteName({ durable }: StepContext, site: SiteName, added?: HostName): ClusterResponse | null {
  if (site !== added && !Object.hasOwn(durable.identities, site)) return null;
  const remedy =
    added === undefined ? `the site comes first, as in \`site set east ${site}\`` : "give --site another name";
  return refused("wrong-state", `'${site}' is a host, and cannot name a site: ${remedy}`);
}

/**
 * Refuses to change a member's site while there is no primary. A member that is moved into the last primary's site
 * could take over automatically, although no operator has accepted the loss of writes. Spec: SITE-3
 */
function refuseSiteChange({ durable }: StepContext): ClusterResponse | null {
  if (durable.phase.kind !== "vacant") return null;
  return refused(
    "no-active-primary",
    "while there is no primary, changing a member's site could start a failover whose data loss no operator has accepted: run `failover to site SITE` first",
  );
}

function setSite(
  ctx: StepContext,
  { hosts, site = null }: { hosts: HostName[]; site: SiteName | null | undefined },
  by: string,
): ClusterResponse {
  const { dataservice, identities } = ctx.durable;
  const unknown = hosts.find((host) => !Object.hasOwn(identities, host));
  if (unknown !== undefined)
    return refused(
      "unknown-member",
      `'${unknown}' is not a host of '${dataservice}': its hosts are ${Object.keys(identities).join(", ")}`,
    );
  const moved = [...new Set(hosts)].filter((host) => (identities[host]?.site ?? null) !== site);
  for (const host of moved) setIdentity(ctx, host, { site: site ?? undefined });
  if (moved.length > 0) emit(ctx, { kind: "site-changed", hosts: moved, site, by });
  return DONE;
}

function addMember(
  ctx: StepContext,
  { name, priority, neverPrimary, site }: Extract<HostChange, { kind: "add-member" }>,
  by: string,
): ClusterResponse {
  const { members } = ctx.durable;
  const refusal =
    refuseTaken(ctx, name) ?? (site === undefined ? null : (refuseSiteName(ctx, site, name) ?? refuseSiteChange(ctx)));
  if (refusal) return refusal;
  if (Object.keys(members).length >= MAX_MEMBERS) {
    return refused("wrong-state", `'${ctx.durable.dataservice}' has ${MAX_MEMBERS} members, and cannot have more`);
  }
  const record = newMember(ctx, { name, priority, neverPrimary });
  ctx.durable = { ...ctx.durable, members: { ...members, [name]: record } };
  addIdentity(ctx, name);
  // Before the bootstrap the electorate consists of all members.
  if (ctx.durable.phase.kind === "founding") {
    const { electorate } = ctx.durable;
    ctx.durable = { ...ctx.durable, electorate: { ...electorate, members: [...electorate.members, name] } };
  }
  emit(ctx, { kind: "member-added", member: name, priority, neverPrimary, by });
  return setSite(ctx, { hosts: [name], site }, by);
}

/**
 * Creates the stored identity of a new member. If a primary once had this name, the new host's log is assumed to hold
 * writes of that reign, until its reports show otherwise. The identity gets the other members' system identifier, so
 * that no server of another cluster can join. Spec: HOSTS-1
 */
function addIdentity(ctx: StepContext, name: HostName): void {
  const { identities } = ctx.durable;
  const assumedEpoch = findLastEpoch(ctx, name);
  const systemId = Object.values(identities).find((known) => known.systemId !== null)?.systemId ?? null;
  const identity = { ...NEW_IDENTITY, systemId, assumedEpoch, isUnproven: assumedEpoch > 0 };
  ctx.durable = { ...ctx.durable, identities: { ...identities, [name]: identity } };
}

function removeMember(
  ctx: StepContext,
  { name, force = false }: Extract<HostChange, { kind: "remove-member" }>,
  by: string,
): ClusterResponse {
  const { dataservice, members, phase } = ctx.durable;
  if (!Object.hasOwn(members, name)) return refuseUnknownMember(ctx, name);
  const primary = lastPrimary(ctx);
  if (name === primary) {
    const remedy =
      phase.kind === "founding" ? "`failover to MEMBER` names another first primary" : "`switch` or `failover` first";
    return refused("primary-is-live", `'${name}@${dataservice}' is the primary, or was the last one: ${remedy}`);
  }
  const refusal = refuseIfAcknowledgerLeaves(ctx, name);
  if (refusal) return refusal;
  if (!force && mayStillWrite(ctx, name)) return refuseAsMaybeWriting(ctx, name);
  removeFromElectorate(ctx, name);
  transferLosses(ctx, name, primary);
  forgetOrders(ctx, name);
  const isWelcomed = phase.kind === "vacant" && phase.welcomed === name;
  ctx.durable = {
    ...ctx.durable,
    members: withoutHost(ctx.durable.members, name),
    phase: isWelcomed ? { ...phase, welcomed: null } : phase,
  };
  forgetHost(ctx, name);
  emit(ctx, { kind: "member-removed", member: name, by });
  return DONE;
}

/**
 * Refuses a replacement while the old host may still be writing, or may be needed for an election or for synchronous
 * commits. Spec: HOSTS-3
 */
function refuseReplacement(
  ctx: StepContext,
  { name, force = false }: Extract<HostChange, { kind: "replace-member" }>,
): ClusterResponse | null {
  const { dataservice, identities, members, phase } = ctx.durable;
  if (!Object.hasOwn(identities, name)) return refuseUnknownMember(ctx, name);
  const isMember = Object.hasOwn(members, name);
  if ("primary" in phase && phase.primary === name) {
    const remedy =
      phase.kind === "founding"
        ? "`failover to MEMBER` names another first primary"
        : "`switch` first. If its host is lost, wait for the failover, or run `failover`";
    return refused("primary-is-live", `'${name}@${dataservice}' is the primary: ${remedy}`);
  }
  // Until a later reign has opened, the old host may hold a lease, or the only copy of a commit.
  if (isMember && phase.kind !== "founding" && (activePrimary(ctx) === null || isReignChanging(ctx))) {
    return refused(
      "no-active-primary",
      `'${dataservice}' has no primary to clone, and '${name}' may still be needed to elect one: \`ls\` says what to do first`,
    );
  }
  // A coordinator that has just started has had no polls yet, so it assumes that a known host is alive until it counts
  // as silent.
  const isAlive = ctx.live.hosts[name] ? isReporting(ctx, name) : hasReported(ctx, name) && !isSilent(ctx, name);
  const refusal =
    isAlive && isMember && members[name]?.state === "online" ? refuseIfAcknowledgerNeeded(ctx, name) : null;
  if (refusal || force) return refusal;
  if (mayStillWrite(ctx, name)) return refuseAsMaybeWriting(ctx, name);
  if (!isAlive) return null;
  return refused(
    "needs-force",
    `'${name}@${dataservice}' is not known to be lost: its agent has reported within the last seconds. Shut that host down first, or add \`--force\``,
  );
}

/**
 * Lets a new host take over the name of a member or router. The name keeps its priority, its site and its records of
 * lost writes. Everything else is as for a newly added host. Spec: HOSTS-3
 */
function replaceHost(ctx: StepContext, name: HostName, by: string): ClusterResponse {
  const { identities, members, phase } = ctx.durable;
  const successor = identityForReplacement(identities[name] ?? NEW_IDENTITY, findLastEpoch(ctx, name));
  if (Object.hasOwn(members, name)) {
    const { priority, neverPrimary, lostWrites, hasCaughtUp } = member(ctx, name);
    const losses = lostWrites && { lostWrites: lostWrites.map(asUnsaved) };
    // The loss of a host must not weaken the default durability. Spec: SYNC-16
    const record = {
      ...newMember(ctx, { name, priority, neverPrimary }),
      ...losses,
      ...(hasCaughtUp && { hasCaughtUp }),
    };
    if (phase.kind !== "founding") removeFromElectorate(ctx, name);
    // A new operation number marks this as an operator's request. Only such a request may end a shun (invariants.ts).
    nextOp(ctx);
    forgetOrders(ctx, name);
    ctx.durable = { ...ctx.durable, members: { ...members, [name]: record } };
  }
  forgetHost(ctx, name);
  ctx.durable = { ...ctx.durable, identities: { ...identities, [name]: successor } };
  emit(ctx, { kind: "host-replaced", host: name, by });
  return DONE;
}

/**
 * Marks a record of lost writes as found by an operator. The old host is gone, so no rebuild can save those writes any
 * more.
 */
function asUnsaved(loss: Loss): Loss {
  return { ...loss, foundBy: "operator" };
}

function newMember(ctx: StepContext, fields: Pick<MemberRecord, "name" | "priority" | "neverPrimary">): MemberRecord {
  return {
    ...fields,
    drain: null,
    role: "replica",
    state: "offline",
    reason: { kind: "none" },
    sinceWallMs: ctx.live.wallMs,
    endpoint: null,
  };
}

function findLastEpoch({ durable }: StepContext, name: HostName): number {
  return durable.reigns.findLast((reign) => reign.member === name)?.epoch ?? 0;
}

function refuseAsMaybeWriting({ durable: { dataservice } }: StepContext, name: MemberName): ClusterResponse {
  return refused(
    "needs-force",
    `'${name}@${dataservice}' was the primary until an operator vouched that it is dead, and has not reported since. Its agent must be able to report in order to stop its writes: start the agent first, or vouch once more with \`--force\``,
  );
}

/**
 * Whether the member's server may still accept writes, because its last reign ended only by an operator's assertion,
 * and its agent has not reported a release since. A lease from MAINTENANCE does not expire, so waiting does not rule
 * this out. Once the member is removed, its agent is refused and can no longer be told to stop it.
 * Spec: HOSTS-1, HOSTS-3
 */
function mayStillWrite(ctx: StepContext, name: MemberName): boolean {
  const { reigns } = ctx.durable;
  const epoch = findLastEpoch(ctx, name);
  const next = reigns.find((reign) => reign.epoch === epoch + 1);
  return epoch > 0 && next?.proof === "asserted" && !hasReleased(ctx, { epoch, primary: name });
}

function changeMember(
  ctx: StepContext,
  { name, priority, neverPrimary }: Extract<HostChange, { kind: "set-member" }>,
  by: string,
): ClusterResponse {
  const { dataservice, members } = ctx.durable;
  if (!Object.hasOwn(members, name)) return refuseUnknownMember(ctx, name);
  const before = member(ctx, name);
  const after = { priority: priority ?? before.priority, neverPrimary: neverPrimary ?? before.neverPrimary };
  if (after.priority === before.priority && after.neverPrimary === before.neverPrimary) return DONE;
  if (after.neverPrimary && !before.neverPrimary) {
    if (before.role === "primary") {
      return refused("primary-is-live", `'${name}@${dataservice}' is the primary: \`switch\` to another member first`);
    }
    const refusal = refuseIfAcknowledgerLeaves(ctx, name);
    if (refusal) return refusal;
  }
  setMember(ctx, name, after);
  emit(ctx, { kind: "member-changed", member: name, ...after, by });
  return DONE;
}

function addRouter(
  ctx: StepContext,
  { name, site }: Extract<HostChange, { kind: "add-router" }>,
  by: string,
): ClusterResponse {
  const { dataservice, identities, members } = ctx.durable;
  const refusal = refuseTaken(ctx, name) ?? (site === undefined ? null : refuseSiteName(ctx, site, name));
  if (refusal) return refusal;
  if (Object.keys(identities).length - Object.keys(members).length >= MAX_ROUTERS) {
    return refused("wrong-state", `'${dataservice}' has ${MAX_ROUTERS} router hosts, and cannot have more`);
  }
  ctx.durable = { ...ctx.durable, identities: { ...identities, [name]: NEW_IDENTITY } };
  emit(ctx, { kind: "router-added", host: name, by });
  return setSite(ctx, { hosts: [name], site }, by);
}

function removeRouter(ctx: StepContext, name: HostName, by: string): ClusterResponse {
  const { dataservice, identities, members } = ctx.durable;
  if (!Object.hasOwn(identities, name) || Object.hasOwn(members, name)) {
    const routers = Object.keys(identities).filter((host) => !Object.hasOwn(members, host));
    return refused(
      "unknown-member",
      `'${name}' is not a router host of '${dataservice}': ${routers.length === 0 ? "it has none" : `these are ${routers.join(", ")}`}`,
    );
  }
  forgetHost(ctx, name);
  emit(ctx, { kind: "router-removed", host: name, by });
  return DONE;
}

/**
 * Stores the state that an operator has requested for a connector: online, draining or offline. The host learns it from
 * the reply to its next poll. An agent that restarts while the coordinator is away does not know of the order.
 * Spec: ROUTER-1
 */
function orderConnector(
  ctx: StepContext,
  { name, order }: Extract<HostChange, { kind: "order-connector" }>,
  by: string,
): ClusterResponse {
  const { dataservice, identities } = ctx.durable;
  const known = Object.hasOwn(identities, name) ? identities[name] : undefined;
  if (!known) return refused("unknown-member", `'${name}' is not a host of '${dataservice}'`);
  const poll = ctx.live.hosts[name]?.poll;
  if (poll && poll.connector === null) {
    return refused("wrong-state", `'${name}' has no connector: its agent.toml has no [connector]`);
  }
  if (known.connectorOrder === order) return DONE;
  setIdentity(ctx, name, { connectorOrder: order });
  emit(ctx, { kind: "connector-ordered", host: name, order, by });
  return DONE;
}

function refuseTaken({ durable: { dataservice, identities } }: StepContext, name: HostName): ClusterResponse | null {
  if (!Object.hasOwn(identities, name)) return null;
  return refused(
    "wrong-state",
    `'${name}' is a host of '${dataservice}' already: choose another name, or remove it first`,
  );
}

function withoutHost<T>(byHost: Readonly<Record<HostName, T>>, name: HostName): Record<HostName, T> {
  const { [name]: _, ...others } = byHost;
  return others;
}

function forgetOrders(ctx: StepContext, name: MemberName): void {
  const { commands, syncTold } = ctx.durable;
  ctx.durable = { ...ctx.durable, commands: withoutHost(commands, name), syncTold: withoutHost(syncTold, name) };
}

function forgetHost(ctx: StepContext, name: HostName): void {
  forgetReports(ctx, name);
  const { durable, live } = ctx;
  ctx.durable = { ...durable, identities: withoutHost(durable.identities, name) };
  ctx.live = {
    ...live,
    refused: withoutHost(live.refused, name),
    checks: withoutHost(live.checks, name),
    restarts: withoutHost(live.restarts, name),
    rejoins: withoutHost(live.rejoins, name),
    switchesBeforeStop: withoutHost(live.switchesBeforeStop, name),
  };
  barHost(ctx, name);
}
