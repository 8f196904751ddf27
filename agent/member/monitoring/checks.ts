/** The health check endpoints for load balancers and orchestrators. They use Patroni's paths. */
import {
  checkAcknowledging,
  checkPrimary,
  checkReplica,
  checkReplicating,
  checkServer,
  type CoordinatorView,
  type HealthCheckResult,
} from "#shared/core/member/health-checks.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { ConnectorReport } from "#shared/domain/messages.ts";

/** The state of this host at the moment of a request. */
export interface HostView {
  state: MemberState;
  clocks: Clocks;
  coordinator: CoordinatorView;
  /**
   * Whether the coordinator has said, since its last reply, that this host was removed or replaced, or has no token.
   */
  isBarred: boolean;
  hasServer: boolean;
  connector: ConnectorReport | null;
  /** The time since the last poll ended, with or without a reply. */
  polledMsAgo: number;
}

/** The conditions that a request sets for a replica. They do not apply to the primary. */
export interface ReplicaConditions {
  /** The maximum replication lag, in the engine's unit. Null means no limit. */
  maxLag: number | null;
  /** The required replication state, or null for any. Only `streaming` can ever match. */
  replicationState: string | null;
  /** The requested tags that this host does not have, as `NAME=VALUE`. */
  missingTags: string[];
}

type HealthCheck = (view: HostView, conditions: ReplicaConditions) => HealthCheckResult;

/** A healthy agent polls more often than this, even while the coordinator is unreachable. */
const STUCK_MS = 10_000;

const primary: HealthCheck = ({ state, clocks }) => checkPrimary(state, clocks);
const replica: HealthCheck = (view, conditions) =>
  view.isBarred
    ? BARRED
    : both(checkReplica(view.state, view.coordinator, conditions.maxLag), checkConditions(view, conditions));
const synchronous: HealthCheck = (view, conditions) =>
  both(replica(view, conditions), checkAcknowledging(view.state, view.coordinator, true));
const asynchronous: HealthCheck = (view, conditions) =>
  both(replica(view, conditions), checkAcknowledging(view.state, view.coordinator, false));
const replicating: HealthCheck = ({ state, coordinator }, { maxLag }) => checkReplicating(state, coordinator, maxLag);

const SERVER_CHECKS: Record<string, HealthCheck> = {
  // A load balancer with no configured path requests this one.
  "/": primary,
  "/primary": primary,
  "/master": primary,
  "/leader": primary,
  "/read-write": primary,
  "/replica": replica,
  "/read-only": eitherOf(primary, replica),
  "/synchronous": synchronous,
  "/sync": synchronous,
  // Commits wait for any `k` of the synchronous replicas, which is what Patroni calls a quorum.
  "/quorum": synchronous,
  "/read-only-synchronous": eitherOf(primary, synchronous),
  "/read-only-sync": eitherOf(primary, synchronous),
  "/read-only-quorum": eitherOf(primary, synchronous),
  "/asynchronous": asynchronous,
  "/async": asynchronous,
  "/standby-leader": () => NO_STANDBY_LEADER,
  "/readiness": eitherOf(primary, replicating),
  "/health": ({ state }) => checkServer(state),
};

export const CHECKS = [...Object.keys(SERVER_CHECKS), "/connector", "/liveness"];

/** Evaluates the check at `path`. Returns null if there is no such check. Spec: CHECK-1, CHECK-2 */
export function evaluateCheck(path: string, view: HostView, conditions: ReplicaConditions): HealthCheckResult | null {
  if (path === "/liveness") return checkAgent(view);
  if (path === "/connector") return checkConnector(view, ["online", "on-hold"]);
  const check = SERVER_CHECKS[path];
  if (!check) return null;
  if (view.hasServer) return check(view, conditions);
  return path === "/health" || path === "/readiness" ? checkConnector(view, ["online"]) : NO_SERVER;
}

function eitherOf(first: HealthCheck, second: HealthCheck): HealthCheck {
  return (view, conditions) => {
    const verdict = first(view, conditions);
    return verdict.isOk ? verdict : second(view, conditions);
  };
}

function both(first: HealthCheckResult, second: HealthCheckResult | null): HealthCheckResult {
  return first.isOk ? (second ?? first) : first;
}

/**
 * Checks the tags and the replication state that the request asks for. Returns null if the tags match and no
 * replication state is required.
 */
function checkConditions(
  { state, coordinator }: HostView,
  { missingTags, replicationState }: ReplicaConditions,
): HealthCheckResult | null {
  if (missingTags.length > 0)
    return { isOk: false, code: "tag-missing", detail: `monitoring.tags of this host lacks ${missingTags.join(",")}` };
  if (replicationState === null) return null;
  if (replicationState === "streaming") return checkReplicating(state, coordinator, null);
  return { isOk: false, code: "other-state", detail: "of the replication states only 'streaming' is reported" };
}

function checkAgent({ polledMsAgo, state }: HostView): HealthCheckResult {
  const isOk = polledMsAgo < STUCK_MS + state.live.nextPollMs;
  if (isOk) return { isOk, code: "ok", detail: "the agent works" };
  return { isOk, code: "stuck", detail: `no poll has ended for ${Math.round(polledMsAgo / 1_000)} s` };
}

const BARRED: HealthCheckResult = {
  isOk: false,
  code: "shunned",
  detail: "this host was removed or replaced, or its last token was revoked",
};
const NO_STANDBY_LEADER: HealthCheckResult = {
  isOk: false,
  code: "no-standby-cluster",
  detail: "a dataservice is never a standby cluster",
};
const NO_SERVER: HealthCheckResult = {
  isOk: false,
  code: "no-server",
  detail: "this host carries no server, only a connector",
};

function checkConnector({ connector }: HostView, wanted: ConnectorReport["state"][]): HealthCheckResult {
  const state = connector?.state ?? "offline";
  const isOk = wanted.includes(state);
  return { isOk, code: isOk ? "ok" : `connector-${state}`, detail: `the connector of this host is ${state}` };
}
