/** Operators' commands to restart servers. */
import type { MemberName } from "../../../domain/names.ts";
import { type ClusterResponse, refuseNoPrimary, refused } from "../state/responses.ts";
import { isReporting, isReplicating, activePrimary } from "../members/datasources.ts";
import { beginSwitchTo, bestTarget } from "../operations/switchover.ts";
import type { ClusterState, MemberRecord, OperatorRequest } from "../state/state.ts";
import { type StepContext, beginOperation, emit, nextOp } from "../state/context.ts";
import { beginRestart } from "../operations/recovery-plan.ts";

/** Restarts the server of one replica. Spec: RESTART-1 */
export function restartOne(ctx: StepContext, { name }: MemberRecord, logRequest: () => void): ClusterResponse {
  const { dataservice } = ctx.durable;
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  if (name === primary) {
    return refused("primary-is-live", `'${name}@${dataservice}' is the primary: \`switch\` to another member first`);
  }
  const blocker = findRestartBlocker(ctx, name, primary);
  if (blocker !== null) return refused(blocker.code, `'${name}@${dataservice}' ${blocker.detail}`);
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "datasource-restart", true);
  beginRestart(ctx, { op, first: name, waiting: [], thenSwitch: false });
  return { kind: "accepted", op };
}

/**
 * Restarts the servers of all ONLINE replicas, and then the primary's. It stops at the first that does not come back,
 * because a setting that keeps one server from starting may be in the configuration of all. Spec: RESTART-2
 */
export function restartAll(
  ctx: StepContext,
  { onlyPending }: Extract<OperatorRequest, { kind: "restart" }>,
  logRequest: () => void,
): ClusterResponse {
  const { dataservice, members } = ctx.durable;
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  const wanted = Object.values(members).filter(({ name }) => !onlyPending || waitsForRestart(ctx, name));
  if (wanted.length === 0) return refused("wrong-state", `no setting of '${dataservice}' waits for a restart`);
  const thenSwitch = wanted.some(({ name }) => name === primary);
  const replicas = wanted.filter(({ name }) => name !== primary);
  const online = replicas.filter(({ state }) => state === "online").map(({ name }) => name);
  for (const name of online) {
    const blocker = findRestartBlocker(ctx, name, primary);
    if (blocker !== null) return refused(blocker.code, `'${name}@${dataservice}' ${blocker.detail}`);
  }
  const others = Object.keys(members).filter((name) => name !== primary);
  const target = bestTarget(ctx, others, primary);
  if (thenSwitch && target === null) {
    return refused(
      "target-not-eligible",
      `no replica of '${dataservice}' can take over while the server of '${primary}' is restarted: restart the primary by hand, in MAINTENANCE`,
    );
  }
  const [first, ...waiting] = online;
  if (first === undefined && !thenSwitch) {
    return refused("wrong-state", "only ONLINE replicas are restarted: `recover` first");
  }
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "restart", true);
  for (const { name, state } of replicas)
    if (state !== "online") emit(ctx, { kind: "restart-left-out", op, member: name, state }, op);
  if (first !== undefined) beginRestart(ctx, { op, first, waiting, thenSwitch });
  else if (target !== null) beginSwitchTo(ctx, { op, primary, target });
  return { kind: "accepted", op };
}

/** Whether a member has settings that take effect only at the next start of its server. */
function waitsForRestart({ live }: Pick<ClusterState, "live">, name: MemberName): boolean {
  const troubles = live.hosts[name]?.poll.server?.health.troubles ?? [];
  return troubles.some(({ code }) => code === "restart-pending");
}

function findRestartBlocker(
  ctx: StepContext,
  name: MemberName,
  primary: MemberName,
): { code: "wrong-state"; detail: string } | null {
  const poll = ctx.live.hosts[name]?.poll;
  if (!poll || !isReporting(ctx, name))
    return { code: "wrong-state", detail: "is not reporting: start its agent first" };
  // A restart ends when the member has caught up, which it cannot do with its replicator offline.
  if (ctx.durable.members[name]?.replicator === "offline")
    return { code: "wrong-state", detail: `has its replicator OFFLINE: \`replicator ${name} online\` first` };
  if (isReplicating(ctx, name, primary)) return null;
  // After a change of the primary, an ONLINE replica has no stream for a moment. That does not block the restart, which
  // waits for the stream.
  if (ctx.durable.members[name]?.state === "online" && isReporting(ctx, primary)) return null;
  return { code: "wrong-state", detail: `does not replicate from '${primary}': \`datasource ${name} recover\`` };
}
