/**
 * Waits for hosts to confirm an operator's request. The coordinator stores such a request at once, but it takes effect
 * on a host only with that host's next poll.
 *
 * The wait has a timeout, and blocks no other operation. After the timeout the request succeeds anyway, and its result
 * names the hosts that have not confirmed. Otherwise an operator could not enter MAINTENANCE while the primary is dead.
 * Spec: COMMAND-2
 */
import type { AwaitedConfirmation } from "../../../domain/commands.ts";
import type { ListedJobKind } from "../../../domain/jobs.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { nextOp, newOperation, type StepContext } from "../state/context.ts";
import { hasReported, isReporting, isSilent, activePrimary, staysFrozen, streamsFrom } from "../members/datasources.ts";
import { possibleAcknowledgers } from "../members/placement.ts";
import { parseNonceCounter } from "../identity/duplicate-agents.ts";
import { findJobOrder, getJobRecords } from "../jobs/records.ts";
import { recentMs } from "../members/replication.ts";
import type { ClusterResponse } from "../state/responses.ts";
import type { ClusterState, Confirmation, OperationRecord, ClusterRequest } from "../state/state.ts";
import { silentSince } from "../state/silence.ts";
import { isRestoring } from "../state/voucher.ts";
import { isElectable } from "../lease/electorate.ts";

/**
 * Added to the two poll intervals that a host gets to confirm a request, in case its agent is starting or the host is
 * busy.
 */
const SLACK_MS = 1_000;
/**
 * Extra time to confirm `adopt`: the replicas must reconnect, and the primary must learn which of them can succeed it.
 * After that, or if a member falls silent, the operation fails with `adoption-incomplete`, and the dataservice stays
 * managed. Spec: TRIAL-5
 */
const ADOPTION_TIMEOUT_MS = 30_000;

export type ConfirmationWait = Pick<Confirmation, "awaited" | "version">;

/** Carries out a request by calling `action`. Its operation ends when the hosts have confirmed it. */
export function setAndConfirm(
  ctx: StepContext,
  { kind, awaited }: { kind: OperationRecord["kind"]; awaited: AwaitedConfirmation },
  action: (op: number) => void,
): ClusterResponse {
  const operation = newOperation(ctx, nextOp(ctx), kind, true);
  ctx.effects.push({ kind: "operation", record: operation });
  action(operation.op);
  startWaitingForHosts(ctx, awaited, operation);
  return { kind: "accepted", op: operation.op };
}

/**
 * Starts to wait for the hosts' confirmation of a request that is not an operation, such as a change of settings. Does
 * nothing if the request needs no confirmation.
 */
export function startWaitingForRequest(ctx: StepContext, request: ClusterRequest): void {
  const awaited = requiredConfirmation(ctx, request);
  if (awaited) startWaitingForHosts(ctx, awaited, null);
}

/**
 * Returns what the hosts must confirm for a request that is not an operation, or null if nothing. `state` is the state
 * after the request.
 */
export function requiredConfirmation(state: ClusterState, request: ClusterRequest): AwaitedConfirmation | null {
  if (request.kind === "settings") return { kind: request.change.syncSite ? "sites" : "settings" };
  if (request.kind === "job" && request.request.kind === "cancel") {
    const { job } = request.request;
    const [last] = getJobRecords(state, job);
    return last ? { kind: "job-end", job, host: last.member } : null;
  }
  if (request.kind !== "hosts") return null;
  const { change } = request;
  if (change.kind === "set-site") return { kind: "sites" };
  if (change.kind === "remove-member" || change.kind === "replace-member") return { kind: "routes" };
  if (change.kind === "bar-host") return { kind: "bar", host: change.name };
  return change.kind === "order-connector" ? { kind: "connector", host: change.name } : null;
}

/** Starts to wait until the hosts have received the version of the state that this step stores. */
export function startWaitingForHosts(
  ctx: StepContext,
  awaited: AwaitedConfirmation,
  operation: OperationRecord | null,
): void {
  const { version, confirmations = [] } = ctx.durable;
  const { generation, originAt, at } = ctx.live;
  const added = { awaited, operation, version: version + 1, since: { generation, at: originAt + at } };
  ctx.durable = { ...ctx.durable, confirmations: [...confirmations, added] };
}

/**
 * Ends the waits that are confirmed or have timed out. If another coordinator has taken over from this one, the waits
 * are left to that one.
 */
export function advanceConfirmations(ctx: StepContext): void {
  const { confirmations, ...durable } = ctx.durable;
  if (!confirmations || durable.installation.supersededBy !== null) return;
  const finished = confirmations.filter(
    (each) => isObsolete(ctx, each) || ctx.live.at >= computeDeadline(ctx, each) || isConfirmedOrSilent(ctx, each),
  );
  if (finished.length === 0) return;
  for (const each of finished) endWait(ctx, each);
  const remaining = confirmations.filter((each) => !finished.includes(each));
  ctx.durable = remaining.length === 0 ? durable : { ...durable, confirmations: remaining };
}

/**
 * Whether a wait has become pointless, because the coordinator has found its state outdated. It then reconstructs the
 * state from the members' reports, regardless of earlier requests.
 */
function isObsolete(state: ClusterState, { awaited }: Confirmation): boolean {
  return awaited.kind !== "takeover" && isRestoring(state);
}

function endWait(ctx: StepContext, confirmation: Confirmation): void {
  const { operation, awaited } = confirmation;
  const hosts = unconfirmedHosts(ctx, confirmation);
  const isAdoption = awaited.kind === "adoption";
  if (hosts.length > 0 || isAdoption) {
    const entry = isAdoption
      ? ({ kind: "adoption-ended", member: awaited.primary, lacking: hosts } as const)
      : ({ kind: "hosts-unconfirmed", hosts, awaited: awaited.kind } as const);
    ctx.events.push(entry);
    if (operation) ctx.effects.push({ kind: "transcript", op: operation.op, entry });
  }
  if (!operation) return;
  const outcome = isObsolete(ctx, confirmation)
    ? ({ state: "failed", code: "coordinator-restored" } as const)
    : isAdoption && hosts.length > 0
      ? ({ state: "failed", code: "adoption-incomplete" } as const)
      : ({ state: "succeeded" } as const);
  const ended = { ...outcome, endedWallMs: ctx.live.wallMs };
  ctx.effects.push({
    kind: "operation",
    record: { ...operation, ...ended, ...(hosts.length > 0 && { unconfirmed: hosts }) },
  });
}

/** Whether every host has confirmed, or is silent. */
export function isConfirmedOrSilent(state: ClusterState, wait: ConfirmationWait): boolean {
  return unconfirmedHosts(state, wait).every((host) => isSilent(state, host));
}

/** The hosts whose last poll does not show that the request has taken effect. */
export function unconfirmedHosts(state: ClusterState, wait: ConfirmationWait): HostName[] {
  return Object.keys(state.durable.identities).filter(
    (host) => hasReported(state, host) && mustConfirm(state, host, wait),
  );
}

/** Whether an operation is still running, or is waiting for the hosts' confirmation. */
export function isOperationRunning({ durable }: ClusterState, op: number): boolean {
  if (durable.config?.change?.op === op || durable.upgrade?.operation?.op === op) return true;
  return durable.operation?.op === op || durable.confirmations?.some(({ operation }) => operation?.op === op) === true;
}

/** Whether a request waits for this host's next poll. */
export function owesConfirmation(state: ClusterState, host: HostName): boolean {
  return state.durable.confirmations?.some((each) => mustConfirm(state, host, each)) === true;
}

/**
 * Whether the host still has to confirm this request. Spec: COMMAND-2
 */
function mustConfirm(state: ClusterState, host: HostName, { awaited, version }: ConfirmationWait): boolean {
  const { durable, live } = state;
  const poll = live.hosts[host]?.poll;
  const hasVersion = poll !== undefined && poll.version >= version;
  const primary = activePrimary(state);
  switch (awaited.kind) {
    case "policy":
      return !hasVersion || poll.policyVersion < durable.policyVersion || poll.awaitsFirewall === true;
    case "settings":
      return !hasVersion || (host === primary && !usesItsSyncSet(state, host));
    case "sites":
      return !hasVersion || (host === primary && !(usesItsSyncSet(state, host) && isSyncSetPlaced(state, host)));
    case "routes":
      if (poll?.connector === null) return false;
      return !hasVersion || (parseNonceCounter(live, poll.nonce) ?? 0) <= live.routelessNonce;
    case "replicator": {
      if (host !== awaited.member) return false;
      if (awaited.to === "offline") return !staysFrozen(state, host);
      return primary === null || !hasVersion || !streamsFrom(state, host, primary);
    }
    case "adoption":
      return Object.hasOwn(durable.members, host) && !(primary === awaited.primary && isAdopted(state, host, primary));
    case "bar":
      return host !== awaited.host && !hasVersion;
    case "connector":
      return host === awaited.host && (!hasVersion || !obeysOrder(state, poll));
    case "job-end":
      return host === awaited.host && (!hasVersion || runsCancelledJob(state, awaited.job, poll));
    case "takeover":
      return (
        durable.installation.standing !== "confirmed" &&
        host in durable.members &&
        !hasChosenThisCoordinator(state, host)
      );
  }
}

/**
 * Whether a member has completed its part of `adopt`. The primary must be writable under its lease, with the configured
 * durability. A replica must stream from the primary, and be electable unless it is `neverPrimary`. Spec: TRIAL-5
 */
function isAdopted(state: ClusterState, name: HostName, primary: HostName): boolean {
  const { members, durability, syncTold } = state.durable;
  const { server, leaseRemainingMs } = state.live.hosts[name]?.poll ?? {};
  if (!isReporting(state, name) || members[name]?.state !== "online") return false;
  if (name !== primary)
    return streamsFrom(state, name, primary) && (members[name].neverPrimary || isElectable(state, name));
  const hasPromisedDurability = durability === "async" || ((syncTold[name]?.k ?? 0) > 0 && usesItsSyncSet(state, name));
  return server?.phase === "open" && (leaseRemainingMs ?? 0) > 0 && hasPromisedDurability;
}

/** Whether an `adopt` command is still waiting for the replicas. */
export function isAdopting({ durable }: ClusterState): boolean {
  return durable.confirmations?.some(({ awaited }) => awaited.kind === "adoption") === true;
}

function obeysOrder({ durable }: ClusterState, { host, connector }: Poll): boolean {
  const order = durable.identities[host]?.connectorOrder ?? "online";
  return (connector?.state === "offline") === (order !== "online");
}

function runsCancelledJob(state: ClusterState, job: ListedJobKind, poll: Poll): boolean {
  const run = poll.jobs?.[job];
  return run?.state === "running" && run.id !== findJobOrder(state, job, poll);
}

function usesItsSyncSet({ durable: { syncTold }, live }: ClusterState, primary: HostName): boolean {
  const assigned = syncTold[primary];
  return assigned === undefined || live.hosts[primary]?.poll.server?.sync?.version === assigned.version;
}

/**
 * Whether the primary's sync set names only replicas in the sites that `sync_site` asks for. This can take time: a
 * primary keeps its old set while too few of those replicas stream. Spec: SITE-4
 */
function isSyncSetPlaced(state: ClusterState, primary: HostName): boolean {
  const wanted = possibleAcknowledgers(state, primary);
  return (state.durable.syncTold[primary]?.members ?? []).every((name) => wanted.includes(name));
}

function hasChosenThisCoordinator({ durable, live }: ClusterState, host: HostName): boolean {
  return live.hosts[host]?.poll.installation?.number === durable.installation.number;
}

/**
 * The times at which a wait can end without a poll, on the machine's clock: its timeout, and when the last unconfirmed
 * host counts as silent.
 */
export function confirmationDeadlines(state: ClusterState): number[] {
  const { confirmations = [], installation, settings } = state.durable;
  if (installation.supersededBy !== null) return [];
  const silences = (each: Confirmation) =>
    unconfirmedHosts(state, each).map((host) => silentSince(state, host) + settings.silentMs);
  return confirmations.flatMap((each) => [computeDeadline(state, each), Math.max(0, ...silences(each))]);
}

/**
 * When a wait times out. If another instance of the coordinator began the wait, it counts from this instance's start.
 */
function computeDeadline(state: ClusterState, { since, awaited }: Confirmation): number {
  const { generation, originAt, at } = state.live;
  const isThisInstance = since.generation === generation && since.at <= originAt + at;
  return (
    (isThisInstance ? since.at - originAt : 0) +
    confirmationTimeoutMs(state) +
    (awaited.kind === "adoption" ? ADOPTION_TIMEOUT_MS : 0)
  );
}

/**
 * How long hosts may need to confirm a request. After a change of `pollMs`, agents may still poll at the earlier,
 * longer interval.
 */
export function confirmationTimeoutMs(state: ClusterState): number {
  const slowestMs = Math.max(0, ...Object.values(state.durable.identities).map(({ slowPollMs }) => slowPollMs));
  return slowestMs + recentMs(state) + SLACK_MS;
}
