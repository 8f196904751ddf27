/** The health checks of load balancers and orchestrators, under Patroni's paths. */
import {
  checkAcknowledging,
  checkPrimary,
  checkReplica,
  checkReplicating,
  checkServer,
  type CoordinatorView,
  type Verdict,
} from "#shared/core/member/health-checks.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { ConnectorReport } from "#shared/domain/messages.ts";

/** The state of this host at the moment of a request. */
export interface HostView {
  state: MemberState;
  clocks: Clocks;
  coordinator: CoordinatorView;
  /** Since its last reply the coordinator has said that this host was removed or replaced, or has no token. */
  isBarred: boolean;
  hasServer: boolean;
  connector: ConnectorReport | null;
  /** How long ago a poll ended last, answered or not. */
  polledMsAgo: number;
}

/** What a request demands of a replica. Of the primary it demands nothing more. */
export interface Demands {
  /** How much of the primary's log it may lack, in the engine's unit; null for any amount. */
  mostLag: number | null;
  /** Null for any. Only `streaming` is ever met. */
  replicationState: string | null;
  /** The demanded tags that this host does not have, as `NAME=VALUE`. */
  missingTags: string[];
}

type Check = (view: HostView, demands: Demands) => Verdict;

/** An agent that works polls more often, also while nobody answers. */
const STUCK_MS = 10_000;

const primary: Check = ({ state, clocks }) => checkPrimary(state, clocks);
const replica: Check = (view, demands) =>
  view.isBarred
    ? BARRED
    : both(checkReplica(view.state, view.coordinator, demands.mostLag), checkDemands(view, demands));
const synchronous: Check = (view, demands) =>
  both(replica(view, demands), checkAcknowledging(view.state, view.coordinator, true));
const asynchronous: Check = (view, demands) =>
  both(replica(view, demands), checkAcknowledging(view.state, view.coordinator, false));
const replicating: Check = ({ state, coordinator }, { mostLag }) => checkReplicating(state, coordinator, mostLag);

const OF_SERVERS: Record<string, Check> = {
  // A load balancer that was given no path asks for this one.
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

export const CHECKS = [...Object.keys(OF_SERVERS), "/connector", "/liveness"];

/** The answer to a check; null where there is none of this path. Spec: CHECK-1, CHECK-2 */
export function answerCheck(path: string, view: HostView, demands: Demands): Verdict | null {
  if (path === "/liveness") return checkAgent(view);
  if (path === "/connector") return checkConnector(view, ["online", "on-hold"]);
  const check = OF_SERVERS[path];
  if (!check) return null;
  if (view.hasServer) return check(view, demands);
  return path === "/health" || path === "/readiness" ? checkConnector(view, ["online"]) : NO_SERVER;
}

function eitherOf(first: Check, second: Check): Check {
  return (view, demands) => {
    const verdict = first(view, demands);
    return verdict.isOk ? verdict : second(view, demands);
  };
}

function both(first: Verdict, second: Verdict | null): Verdict {
  return first.isOk ? (second ?? first) : first;
}

/** Null if they are met. */
function checkDemands({ state, coordinator }: HostView, { missingTags, replicationState }: Demands): Verdict | null {
  if (missingTags.length > 0)
    return { isOk: false, code: "tag-missing", detail: `monitoring.tags of this host lacks ${missingTags.join(",")}` };
  if (replicationState === null) return null;
  if (replicationState === "streaming") return checkReplicating(state, coordinator, null);
  return { isOk: false, code: "other-state", detail: "of the replication states only 'streaming' is reported" };
}

function checkAgent({ polledMsAgo, state }: HostView): Verdict {
  const isOk = polledMsAgo < STUCK_MS + state.live.nextPollMs;
  if (isOk) return { isOk, code: "ok", detail: "the agent works" };
  return { isOk, code: "stuck", detail: `no poll has ended for ${Math.round(polledMsAgo / 1_000)} s` };
}

const BARRED: Verdict = {
  isOk: false,
  code: "shunned",
  detail: "this host was removed or replaced, or its last token was revoked",
};
const NO_STANDBY_LEADER: Verdict = {
  isOk: false,
  code: "no-standby-cluster",
  detail: "a dataservice is never a standby cluster",
};
const NO_SERVER: Verdict = { isOk: false, code: "no-server", detail: "this host carries no server, only a connector" };

function checkConnector({ connector }: HostView, wanted: ConnectorReport["state"][]): Verdict {
  const state = connector?.state ?? "offline";
  const isOk = wanted.includes(state);
  return { isOk, code: isOk ? "ok" : `connector-${state}`, detail: `the connector of this host is ${state}` };
}
