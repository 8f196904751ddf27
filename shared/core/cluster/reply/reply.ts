/** Builds the reply to an admitted poll: lease, commands, routes, and the time until the next poll. */
import {
  type Lease,
  type LogNeed,
  type Peer,
  type Poll,
  type Route,
  type Upstream,
  pickPadding,
} from "../../../domain/messages.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import { KNOWS_CANCEL_GUARD, KNOWS_LOST_ACKS, KNOWS_SERVER_KEYS } from "../../../domain/protocol-history.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { nudgeTargets, toWritersRoute } from "./nudges.ts";
import { commandsFor, isPromotion } from "./commands.ts";
import {
  recordGrant,
  nextLeaseMs,
  hasNoExpiry,
  isLeaseRunningLow,
  issueNonce,
  longestValidity,
} from "../lease/lease.ts";
import { buildResumeTerms } from "../failover/local-reigns.ts";
import { recordAdmission } from "../failover/old-routes.ts";
import { longPromisesFor } from "../lease/promises.ts";
import { scheduleNextPoll } from "./poll-interval.ts";
import { isDraining, ordersFor, logNeedsFor, isReadable, ownDatasource } from "./orders.ts";
import { isDeciding } from "../coordinators/installation.ts";
import { coordinatorsFor } from "../coordinators/standby.ts";
import { isGrantedElsewhere } from "../lease/relocated-agents.ts";
import { isLeaseHolder, isRestoring, buildVoucher } from "../state/voucher.ts";
import type { LeaseRecord, Phase, ReplyBody } from "../state/state.ts";
import { buildDrainRound } from "../operations/drain-rounds.ts";
import { buildInherits, buildSessionPreparation } from "../operations/moving-sessions.ts";
import { isHolding, isUndoable } from "../operations/switchover.ts";
import { buildDivergence } from "../members/errant.ts";
import { barredFor, isBarred } from "../identity/barred-hosts.ts";
import { reachOrdersFor } from "../members/reach.ts";
import { reachableForMs, isNoMemberReporting, isSilent } from "../members/datasources.ts";
import { mayStop } from "../requests/host-order.ts";
import { buildDegradeLimit } from "../durability/degrade.ts";
import { syncSetForReply } from "../durability/sync-sets.ts";
import { member, newContext, setHost, type StepContext } from "../state/context.ts";
import { jobOrders } from "../jobs/jobs.ts";
import { configOrder } from "../config/orders.ts";
import { profileOrder } from "../members/profiles.ts";
import { isOfferedTo } from "../watch/adoption.ts";
import { asIfManaged, isWatched } from "../members/watched.ts";
import { holdLeftMs } from "../upgrade/state.ts";
import { orderAllJobs } from "../upgrade/record.ts";

/**
 * Builds the reply. If it has a lease or a command, it may be sent only after a write to the storage. That write fails
 * in a coordinator instance that has been replaced, which must not grant anything. Spec: POLL-8
 */
export function replyTo(ctx: StepContext, poll: Poll): ReplyBody {
  const isOffered = (): boolean => isDeciding(ctx) && !isRestoring(ctx) && isOfferedTo(ctx, poll.host);
  return isWatched(ctx) && !isOffered() ? watchedReply(ctx, poll) : fullReply(ctx, poll);
}

/**
 * The reply of a dataservice that is only watched. It has only the fields that are listed here, so that no field can
 * tell an agent to change its server. Spec: TRIAL-1
 */
function watchedReply(ctx: StepContext, poll: Poll): ReplyBody {
  const decides = isDeciding(ctx);
  const { number } = ctx.durable.installation;
  const [orders, coordinators] = [ordersFor(ctx, poll), coordinatorsFor(ctx, poll)];
  const asManaged = newContext(asIfManaged(ctx));
  const own = decides ? ownDatasource(asManaged, poll)?.datasource : undefined;
  const check = jobOrders(ctx, poll)?.jobs.check;
  const nonce = issueNonce(ctx, poll.host);
  const { epoch, version, policy, policyVersion, settings } = ctx.durable;
  const closedRoutes: Route[] = [
    { service: "read-write", epoch, target: null, hold: false, validMs: 0 },
    { service: "read-only", epoch, targets: [], maxLatencyMs: settings.maxLatencyMs, validMs: settings.ttlMs },
  ];
  return {
    protocol: poll.protocol,
    answersSeq: poll.seq,
    nonce,
    version,
    voucher: buildVoucher(ctx.durable),
    nextPollMs: scheduleNextPoll(ctx, poll),
    policy,
    policyVersion,
    lease: null,
    leaseEndedEpoch: null,
    commands: [],
    sync: null,
    // A restored coordinator may have forgotten an adoption, and must not close a route that connectors still use.
    routes: poll.connector && decides && !isRestoring(ctx) ? closedRoutes : [],
    ...(!isRestoring(ctx) && { watched: true }),
    ...(own && { datasource: { ...own, isReadable: false } }),
    ...(number > 0 && { installation: { number, decides } }),
    ...(coordinators && { coordinators }),
    ...(orders && { connector: orders }),
    ...(check !== undefined && { jobs: { check } }),
    ...(mayStop(ctx, poll.host) && { mayStop: true }),
    ...reachOrdersFor(asManaged, poll.host),
    ...barredFor(asManaged),
    ...profileOrder(ctx, poll),
    call: [],
    peers: listPeers(ctx, poll.host),
  };
}

function fullReply(ctx: StepContext, poll: Poll): ReplyBody {
  const decides = isDeciding(ctx);
  const { commands, lease, leaseEndedEpoch, sync, logNeeds, writers } = decides ? decide(ctx, poll) : NOTHING_DECIDED;
  const { number } = ctx.durable.installation;
  const writersRoute = toWritersRoute(ctx, writers);
  const orders = ordersFor(ctx, poll);
  const coordinators = coordinatorsFor(ctx, poll);
  const call = nudgeTargets(ctx, poll.host, writersRoute);
  if (poll.connector) setHost(ctx, poll.host, { writersRoute });
  if (poll.connector) recordAdmission(ctx, poll.host, writers);
  const nonce = issueNonce(ctx, poll.host, poll.connector ? writers?.epoch : undefined);
  const routes = poll.connector && decides ? buildRoutes(ctx, writers, poll) : [];
  const isRouteless = poll.connector !== null && !routes.some(({ service }) => service === "read-only");
  if (isRouteless) ctx.live = { ...ctx.live, routelessNonce: ctx.live.nonceCounter };
  if (leaseEndedEpoch !== null) ctx.confirm = true;
  return {
    // Each agent is answered in its own protocol version.
    protocol: poll.protocol,
    answersSeq: poll.seq,
    nonce,
    version: ctx.durable.version,
    voucher: buildVoucher(ctx.durable),
    nextPollMs: scheduleNextPoll(ctx, poll),
    policy: ctx.durable.policy,
    policyVersion: ctx.durable.policyVersion,
    lease,
    leaseEndedEpoch,
    commands,
    sync,
    ...(logNeeds && { logNeeds }),
    ...(decides && ownDatasource(ctx, poll)),
    ...(decides && longPromisesFor(ctx, poll)),
    ...(decides && buildResumeTerms(ctx, poll)),
    ...(decides && buildDivergence(ctx, poll)),
    ...(decides && buildDegradeLimit(ctx, poll.host)),
    ...(decides && describeAgents(ctx, poll)),
    ...(number > 0 && { installation: { number, decides } }),
    ...(coordinators && { coordinators }),
    routes,
    ...(orders && { connector: orders }),
    ...orderAllJobs(ctx, poll),
    ...(decides && configOrder(ctx, poll)),
    ...(mayStop(ctx, poll.host) && { mayStop: true }),
    ...reachOrdersFor(ctx, poll.host),
    ...barredFor(ctx),
    ...profileOrder(ctx, poll),
    ...(poll.protocol >= KNOWS_SERVER_KEYS && listServerKeys(ctx)),
    call,
    peers: listPeers(ctx, poll.host),
  };
}

/** A member that has not been heard may have an old agent, until it counts as silent. Spec: ACK-1 */
function describeAgents(ctx: StepContext, { protocol, server }: Poll): Pick<ReplyBody, "hasOldAgents"> {
  if (protocol < KNOWS_LOST_ACKS || server?.position?.engine !== "mariadb") return {};
  const known = Object.keys(ctx.durable.members).map((name) => ctx.live.hosts[name]?.poll.protocol);
  if (known.some((each) => each !== undefined && each < KNOWS_LOST_ACKS)) return { hasOldAgents: true };
  return known.includes(undefined) && reachableForMs(ctx) < ctx.durable.settings.silentMs
    ? {}
    : { hasOldAgents: false };
}

type ReplyDecisions = Pick<ReplyBody, "commands" | "lease" | "leaseEndedEpoch" | "sync"> & {
  logNeeds: LogNeed[] | null;
  writers: Route | null;
};

/**
 * Nothing is granted or commanded until a takeover is confirmed, because another coordinator may still be counting the
 * lease. Spec: ONE-3
 */
const NOTHING_DECIDED: ReplyDecisions = {
  commands: [],
  lease: null,
  leaseEndedEpoch: null,
  sync: null,
  logNeeds: null,
  writers: null,
};

function decide(ctx: StepContext, poll: Poll): ReplyDecisions {
  if (isRestoring(ctx)) return decideWhileRestoring(ctx, poll);
  const commands = commandsFor(ctx, poll);
  return {
    commands,
    lease: grantLease(ctx, poll, commands.some(isPromotion)),
    leaseEndedEpoch: endedEpoch(ctx, poll),
    // Sending the sync set needs no write to the storage. The set was stored when it was assigned, and its version is
    // unique, so a replaced coordinator can only repeat it.
    sync: syncSetForReply(ctx, poll.host),
    logNeeds: logNeedsFor(ctx, poll),
    writers: readWriteRoute(ctx),
  };
}

/**
 * A restored coordinator's state is outdated, so it gives no commands and ends no reign. It only extends the lease of
 * the newest epoch's holder, so that a healthy primary keeps serving. Spec: ID-9
 */
function decideWhileRestoring(ctx: StepContext, poll: Poll): ReplyDecisions {
  const lease = isLeaseHolder(ctx, poll) ? grantLease(ctx, poll, false) : null;
  const writers = readWriteRoute(ctx);
  // Outdated state must not close a route that connectors still use.
  const isProof = writers?.service === "read-write" && writers.validMs > 0;
  return { commands: [], lease, leaseEndedEpoch: null, sync: null, logNeeds: null, writers: isProof ? writers : null };
}

/**
 * Grants a lease with the command to promote, or extends it when that is due; otherwise returns null. Only the primary
 * of the present epoch gets one, and not while its reign is being ended. Otherwise the wait for the lease's expiry
 * would never end, or would end too early. Spec: LEASE-7, LEASE-10, OPEN-1
 */
function grantLease(ctx: StepContext, poll: Poll, promotes: boolean): Lease | null {
  const { phase } = ctx.durable;
  if (phase.kind !== "reigning" || phase.primary !== poll.host || !poll.server) return null;
  // The agent at the new location may be a copy, and the original may still be writing in this epoch.
  if (isGrantedElsewhere(ctx, phase.epoch, poll.place)) return null;
  const isExtension =
    phase.opened && poll.attempted === phase.epoch && poll.server.phase === "open" && isExtensionDue(ctx, poll);
  // The lease is also extended while the server opens: a slow promotion must not outlast it.
  const isOpening =
    !phase.opened && poll.attempted === phase.epoch && poll.leaseRemainingMs !== null && isLeaseRunningLow(ctx, poll);
  if (!promotes && !isExtension && !isOpening) return null;
  const ttlMs = nextLeaseMs(ctx, poll);
  const position = phase.opened ? poll.server.position : (ctx.lease?.position ?? null);
  const fenceMs = Math.max(poll.fenceMs, ctx.durable.settings.fenceMs);
  const { hasLeaseDoor, place, machine } = poll;
  const log = { position, ...pickPadding(phase.opened ? poll.server.health : ctx.lease) };
  const right = longestValidity(ctx, poll);
  recordGrant(ctx, poll, {
    member: poll.host,
    epoch: phase.epoch,
    ...right,
    fenceMs,
    hasLeaseDoor,
    place,
    ...(machine && { machine }),
    ...log,
  });
  const { electorate } = ctx.durable;
  const promiseBindsMs = expiryWaitMs({ ttlMs, fenceMs, hasLeaseDoor }, ctx.durable.settings);
  return {
    epoch: phase.epoch,
    ttlMs,
    hasLeaseDoor,
    electorateVersion: electorate.version,
    electorate: electorate.members,
    promiseBindsMs,
  };
}

/**
 * Whether to extend the lease. A holder that has lost or regained its lease firewall gets a new lease at once, because
 * the wait for the expiry depends on that firewall. Spec: KERNEL-4
 */
function isExtensionDue(ctx: StepContext, poll: Poll): boolean {
  return isLeaseRunningLow(ctx, poll) || ctx.lease?.hasLeaseDoor !== poll.hasLeaseDoor;
}

/**
 * Returns the epoch whose lease this host still counts on although its reign has ended, or null. The agent fences its
 * server as soon as a reply names that epoch. Spec: POLL-4, POLL-5, PROOF-6
 */
function endedEpoch(ctx: StepContext, poll: Poll): number | null {
  if (!poll.server || poll.attempted === 0 || poll.released >= poll.attempted) return null;
  const { phase } = ctx.durable;
  const reigns = phase.kind === "reigning" && phase.primary === poll.host && phase.epoch === poll.attempted;
  const mayReturn = phase.kind === "founding" || (phase.kind === "deposing" && phase.epoch === poll.attempted);
  if (reigns || mayReturn) return null;
  return poll.attempted;
}

/**
 * The route for writers, which tells connectors for how long they may send writes to the primary. It never outlasts the
 * primary's lease, or a connector could send writes to the old primary after a successor has opened. Null leaves the
 * connector's present route as it is.
 *
 * An operator's assertion does not wait for it, so a successor can then open up to 2 s (with the defaults) before a
 * route has expired. A connector that hears the coordinator ends the old sessions with its next poll.
 * Spec: SWITCH-2, ALONE-1, DOOR-1
 */
function readWriteRoute(ctx: StepContext): Route | null {
  const { durable } = ctx;
  const { phase, epoch } = durable;
  const isSwitching = durable.plan?.kind === "switch" && isHolding(durable.plan.step);
  const hold = isSwitching || isStopping(ctx, phase);
  const closed: Route = { service: "read-write", epoch, target: null, hold, validMs: 0 };
  const hasOpenPrimary = phase.kind === "reigning" && phase.opened && ctx.lease?.epoch === epoch;
  if (!hasOpenPrimary || !ctx.lease) return closed;
  // A barred primary gets no clients, because an operator has revoked its token. Spec: TOKEN-5
  if (isBarred(ctx, phase.primary)) return closed;
  const { endpoint } = member(ctx, phase.primary);
  const validMs = provenForMs(ctx, phase.primary, ctx.lease);
  // Until this coordinator instance has heard the primary, connectors keep the routes that the previous instance gave
  // them.
  if (validMs === null) return null;
  // The lease is over by the coordinator's count, but the primary may still write on promises. Connectors then get
  // their route from the primary's own agent. Spec: DOOR-6
  if (validMs <= 0 && !hold && isHolderOpen(ctx, phase.primary)) return null;
  if (!endpoint || validMs <= 0) return closed;
  return { service: "read-write", epoch, target: { member: phase.primary, ...endpoint }, hold, validMs };
}

/**
 * Whether somebody is stopping the primary's server. It refuses new sessions then, so connectors make clients wait for
 * its successor. Spec: DOOR-1
 */
function isStopping({ live }: StepContext, phase: Phase): boolean {
  const troubles = phase.kind === "reigning" ? (live.hosts[phase.primary]?.poll.server?.health.troubles ?? []) : [];
  return troubles.some(({ code }) => code === "server-stopping");
}

/**
 * Whether the primary still reports its server as open, in which case connectors can get their route from its agent.
 * Spec: DOOR-6
 */
function isHolderOpen({ live }: StepContext, holder: MemberName): boolean {
  return live.hosts[holder]?.poll.server?.phase === "open";
}

/**
 * For how long the primary certainly may write; null if this coordinator instance has not heard it yet. A lease that an
 * earlier instance granted may have begun at any time, so the primary's own count of its remaining time is used.
 * Spec: DOOR-1
 */
function provenForMs(ctx: StepContext, holder: MemberName, lease: LeaseRecord): number | null {
  const ttlMs = Math.min(lease.ttlMs, ctx.durable.settings.ttlMs);
  const { at, leaseAt, hosts } = ctx.live;
  const host = hosts[holder];
  if (!host) return null;
  if (host.poll.server?.phase !== "open") return 0;
  // Until the primary has returned a nonce of this instance, its poll may be of any age.
  if (host.sentAt === 0) return null;
  if (hasNoExpiry(ctx)) return ttlMs;
  const isInherited = leaseAt === 0;
  const reportedEndAt = isInherited ? host.handledAt + (host.poll.leaseRemainingMs ?? 0) : Infinity;
  // A poll may arrive late, even after the primary has turned to another coordinator. That one waits for a lease from
  // then on, so a proof counts from when the poll was sent.
  const endAt = Math.min(reportedEndAt, Math.min(leaseAt, host.sentAt) + lease.ttlMs);
  return Math.floor(Math.min(endAt - at, ttlMs));
}

/** The connectors' routes. An unknown route is left out, so that the previous one stays valid until it expires. */
function buildRoutes(ctx: StepContext, writers: Route | null, { protocol }: Poll): Route[] {
  const readOnly = isReaderUnheard(ctx) ? null : readOnlyRoute(ctx);
  return [withRouteDetails(ctx, writers, protocol), readOnly].filter((route) => route !== null);
}

/**
 * Adds to a route for writers the age of the primary's last poll, and what connectors need to move sessions in a
 * switch. A connector that has found the server down uses the age to ignore routes that are based on an earlier poll.
 * Spec: DOOR-7, KEEP-2
 */
function withRouteDetails(ctx: StepContext, route: Route | null, protocol: number): Route | null {
  if (route?.service !== "read-write") return route;
  const holdMs = holdLeftMs(ctx);
  if (route.target === null) return holdMs === null ? route : { ...route, holdMs };
  const {
    live,
    durable: { plan, durability, syncSets },
  } = ctx;
  const isAsync = durability === "async" && syncSets.every(({ k }) => k === 0);
  const isBeingLeft =
    plan?.kind === "switch" && plan.primary === route.target.member && isUndoable(plan.step) && isHolding(plan.step);
  return {
    ...route,
    heardMsAgo: Math.ceil(live.at - (live.hosts[route.target.member]?.handledAt ?? 0)),
    ...(isBeingLeft && { switchTo: plan.isUpgrade ? plan.primary : plan.target }),
    ...(isBeingLeft && buildDrainRound(ctx)),
    ...buildSessionPreparation(ctx),
    ...buildInherits(ctx, route),
    ...(protocol >= KNOWS_CANCEL_GUARD && isAsync && { isAsync }),
  };
}

/**
 * Whether a replica that serves readers has not been heard yet, and the coordinator has not listened long enough to
 * call it silent. No read-only route is sent then, because one without that replica would disconnect its readers.
 * Spec: READ-1
 */
function isReaderUnheard(ctx: StepContext): boolean {
  const { durable, live } = ctx;
  if (reachableForMs(ctx) >= durable.settings.silentMs) return false;
  return Object.values(durable.members).some(({ name, role, state, isMissedInOutage }) =>
    isMissedInOutage
      ? !live.hosts[name] || isNoMemberReporting(ctx)
      : role === "replica" && state === "online" && !live.hosts[name],
  );
}

/**
 * The replicas that readers may reach. Like any route, the list expires if a connector hears nothing more. A replica
 * that is being drained stays on the list: connectors know that they must send no new readers there.
 * Spec: READ-1, ROUTER-2
 */
function readOnlyRoute(ctx: StepContext): Route {
  const { epoch, members, settings } = ctx.durable;
  const targets = Object.values(members).flatMap((record): Upstream[] => {
    const isDrained = isDraining(ctx, record);
    const isTarget = isReadable(ctx, isDrained ? { ...record, state: "online" } : record);
    return record.endpoint && isTarget && !isBarred(ctx, record.name)
      ? [{ member: record.name, ...record.endpoint }]
      : [];
  });
  const { maxLatencyMs, ttlMs: validMs } = settings;
  return { service: "read-only", epoch, targets, maxLatencyMs, validMs };
}

/** Spec: TLS-5 */
function listServerKeys({ live, durable }: StepContext): Pick<ReplyBody, "serverKeys"> {
  const serverKeys = Object.keys(durable.members).flatMap((name) => {
    const { server, serverKey } = live.hosts[name]?.poll ?? {};
    return server && serverKey ? [{ member: name, ...server.endpoint, ...serverKey }] : [];
  });
  return serverKeys.length > 0 ? { serverKeys } : {};
}

/** The other agents that are not silent and have a peer channel. */
function listPeers(ctx: StepContext, name: HostName): Peer[] {
  const peers: Peer[] = [];
  for (const [host, { poll }] of Object.entries(ctx.live.hosts)) {
    if (host !== name && poll.peer && !isSilent(ctx, host)) peers.push({ host, endpoint: poll.peer });
  }
  return peers;
}
