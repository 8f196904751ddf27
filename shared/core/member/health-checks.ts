/**
 * The health checks that tell load balancers whether to send clients to this host. They depend on the member's state,
 * never on the server alone: a server that is still writable after its lease has expired gets no writers.
 */
import type { Clocks } from "../../domain/clocks.ts";
import { type OwnDatasource, isInRecovery, type ReaderRequest, type Upstream } from "../../domain/messages.ts";
import { parseLsn, getLogUnit } from "../../domain/position.ts";
import { isDataInDoubt } from "./context.ts";
import { getReceiver } from "./poll.ts";
import { buildPrimaryRoute } from "./promises.ts";
import type { MemberState } from "./state.ts";

/** `code` is stable. It is `ok` if clients may be sent here, and otherwise gives the reason. */
export interface HealthCheckResult {
  isOk: boolean;
  code:
    | "ok"
    | "failed"
    | "offline"
    | "shunned"
    | "asynchronous"
    | "synchronous"
    | `server-${"starting" | "stopped" | "unresponsive"}`
    | `connector-${"offline" | "on-hold" | "online"}`
    | "no-server"
    | "no-standby-cluster"
    | "other-state"
    | "stuck"
    | "tag-missing"
    | "closing"
    | "cut-off"
    | "lag-unknown"
    | "lagging"
    | "lease-over"
    | "needs-provision"
    | "not-a-replica"
    | "not-founded"
    | "not-streaming"
    | "not-the-primary"
    | "only-watched"
    | "opening"
    | "too-old";
  detail: string;
}

/** What the coordinator last reported about this member, and how long ago it replied. Null if it never has. */
export interface CoordinatorView {
  datasource: OwnDatasource | null;
  answeredMsAgo: number | null;
}

/**
 * After this long without a reply from the coordinator, a replica gets readers only while it streams. This is
 * independent of the setting `silent_ms`.
 */
const SILENT_MS = 10_000;

/**
 * Whether writers may be sent here. It stays true while a switch drains the sessions, because a load balancer that
 * marks this host as down might cut the transactions that the switch is waiting for. Spec: CHECK-1
 */
export function checkPrimary(state: MemberState, clocks: Clocks): HealthCheckResult {
  const { durable, phase } = state;
  const { host } = durable;
  if (buildPrimaryRoute(state, clocks)) return pass(`${host} is the primary, and holds its lease`);
  switch (phase.kind) {
    case "observing":
      return failNotBootstrapped(state);
    case "closed":
      return fail("not-the-primary", `${host} is not the primary`);
    case "opening":
      return fail("opening", `${host} is being opened as the primary`);
    case "open":
      return fail("lease-over", `the lease of ${host} is over`);
    case "fencing":
      return fail("closing", `${host} is being closed: it is no longer the primary`);
  }
}

/**
 * Whether readers may be sent here. `maxLag` limits how much of the primary's log may be unapplied, in the engine's
 * unit. Spec: CHECK-2
 */
export function checkReplica(
  state: MemberState,
  coordinator: CoordinatorView,
  maxLag: number | null,
): HealthCheckResult {
  const { host } = state.durable;
  const failure = findStandbyProblem(state);
  if (failure) return failure;
  const { datasource, answeredMsAgo } = coordinator;
  if (datasource && datasource.state !== "online") return fail(datasource.state, `${host} is ${datasource.state}`);
  // While the coordinator replies, a replica that is not streaming keeps serving readers, because there may be no
  // primary at the moment. With neither replies nor a stream, nothing limits how stale its data becomes. Spec: CHECK-2
  const isCoordinatorReplying = answeredMsAgo !== null && answeredMsAgo < SILENT_MS;
  if (!isCoordinatorReplying && !isStreaming(state)) {
    return fail("cut-off", `${host} has no contact with the coordinator or a primary: its data is becoming stale`);
  }
  if (isCoordinatorReplying && datasource?.isReadable === false)
    return fail(
      "too-old",
      `the data of ${host} is too old for readers, or it has a defect that \`ls\` names, or is about to be promoted`,
    );
  return checkLag(state, datasource, maxLag);
}

/**
 * Passes if the replica is synchronous and `isWanted` is true, or asynchronous and `isWanted` is false. The
 * coordinator's last reply says which it is.
 */
export function checkAcknowledging(
  { durable: { host } }: MemberState,
  coordinator: CoordinatorView,
  isWanted: boolean,
): HealthCheckResult {
  const isSync = coordinator.datasource?.isSync === true;
  const detail = isSync ? `commits wait for ${host}` : `no commit waits for ${host}`;
  return isSync === isWanted ? pass(detail) : fail(isSync ? "synchronous" : "asynchronous", detail);
}

/**
 * Whether the server replicates from a primary, regardless of the state (offline, shunned) that an operator has given
 * the member.
 */
export function checkReplicating(
  state: MemberState,
  coordinator: CoordinatorView,
  maxLag: number | null,
): HealthCheckResult {
  const failure = findStandbyProblem(state);
  if (failure) return failure;
  const { host } = state.durable;
  if (!isStreaming(state)) return fail("not-streaming", `${host} receives nothing from a primary`);
  return checkLag(state, coordinator.datasource, maxLag);
}

function isStreaming(state: MemberState): boolean {
  return getReceiver(state).state === "streaming";
}

/**
 * Returns the failed check, or null if the member is bootstrapped, its server runs read-only, and its data is complete.
 */
export function findStandbyProblem(state: MemberState): HealthCheckResult | null {
  const { durable, phase, live } = state;
  const { host } = durable;
  if (phase.kind === "observing") return failNotBootstrapped(state);
  if (phase.kind !== "closed") return fail("not-a-replica", `${host} is, or was until now, the primary`);
  if (isDataInDoubt(state)) return fail("needs-provision", `a rebuild of ${host} was begun and not finished`);
  const server = checkServer(state);
  if (!server.isOk) return server;
  const { report } = live.view;
  const isReadOnly = isInRecovery(report) && !report.writable;
  return isReadOnly ? null : fail("not-a-replica", `the server of ${host} is no standby`);
}

/** Whether the server runs and answers its agent, whatever its role. */
export function checkServer({ durable: { host }, live: { view } }: MemberState): HealthCheckResult {
  const { state } = view.report;
  return state === "running"
    ? pass(`the server of ${host} answers`)
    : fail(`server-${state}`, `the server of ${host} is ${state}`);
}

/** How long the server may still write: infinite in MAINTENANCE, 0 while it may not. */
export function writingLeftMs(state: MemberState, clocks: Clocks): number {
  const route = buildPrimaryRoute(state, clocks);
  if (!route) return 0;
  return state.durable.policy === "maintenance" ? Infinity : route.validMs;
}

/**
 * How much of the primary's known log is not applied here, in the engine's unit. Null if the applied position is
 * unknown.
 */
export function computeLogLag({ live: { view } }: MemberState, datasource: OwnDatasource | null): number | null {
  if (view.applied === null) return null;
  const ends = [datasource?.primaryEnd, view.position?.lsn].flatMap((lsn) => (lsn ? [Number(parseLsn(lsn))] : []));
  return Math.max(0, ...ends.map((end) => end - (view.applied ?? 0)));
}

function checkLag(state: MemberState, datasource: OwnDatasource | null, maxLag: number | null): HealthCheckResult {
  const { host } = state.durable;
  const lag = computeLogLag(state, datasource);
  if (maxLag !== null && lag === null) return fail("lag-unknown", `how far ${host} is behind is not known`);
  if (maxLag !== null && lag !== null && lag > maxLag)
    return fail(
      "lagging",
      `${host} is ${lag} ${getLogUnit(state.live.view.engine)} behind the primary, and the limit is ${maxLag}`,
    );
  return pass(`${host} is a replica`);
}

/**
 * The failed check for a member that is not bootstrapped. That includes a server that Interrex only watches: it has no
 * lease, so nothing guarantees that it is the only primary. Spec: TRIAL-1
 */
function failNotBootstrapped({
  durable: { dataservice, host },
  live: { isWatched, view },
}: MemberState): HealthCheckResult {
  if (isWatched !== true) return fail("not-founded", `${dataservice} is not bootstrapped yet`);
  const { report } = view;
  const serverState = report.state !== "running" ? report.state : report.writable ? "writable" : "read-only";
  return fail(
    "only-watched",
    `Interrex only watches ${dataservice} until \`rex adopt\`; the server of ${host} is ${serverState}`,
  );
}

function pass(detail: string): HealthCheckResult {
  return { isOk: true, code: "ok", detail };
}

function fail(code: HealthCheckResult["code"], detail: string): HealthCheckResult {
  return { isOk: false, code, detail };
}

// Connectors ask a replica whether it may serve readers only while the coordinator does not reply, and only after the
// primary's own agent has confirmed its lease. So the replicas of a replaced primary are not asked. Spec: READ-2

/**
 * The address at which readers reach this member's server, or null if it may not serve them under the given primary.
 * Spec: READ-2
 */
export function findReadableEndpoint(
  state: MemberState,
  { primary, epoch, maxLatencyMs }: ReaderRequest,
): Upstream | null {
  const { durable, live, phase } = state;
  const { report, latencyMs } = live.view;
  // A member that is being promoted serves no readers, so that nobody can write through the read-only port. A later
  // epoch means that the given primary has been replaced.
  if (phase.kind !== "closed" || isDataInDoubt(state) || durable.epochSeen > epoch) return null;
  if (!isInRecovery(report) || report.writable) return null;
  const receiver = getReceiver(state);
  // Without a stream from this very primary the replica could be arbitrarily stale, because `latencyMs` covers only the
  // log that it has received.
  if (receiver.state !== "streaming" || receiver.upstream !== primary) return null;
  if (latencyMs === null || latencyMs > maxLatencyMs) return null;
  return { member: durable.host, ...live.endpoint };
}
