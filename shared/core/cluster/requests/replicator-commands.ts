/**
 * Operators' commands to stop and start the replication of one replica. Its agent learns of them from the replies to
 * its next polls.
 */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, member, setMember, type StepContext } from "../state/context.ts";
import { hasDiverged, isReporting, activePrimary, streamsFrom } from "../members/datasources.ts";
import { refuseIfAcknowledgerNeeded } from "../durability/too-few.ts";
import { type ClusterResponse, type CommandOptions, refuseNoPrimary, refused, setAtOnce } from "../state/responses.ts";
import { setAndConfirm } from "../operations/confirmations.ts";

/**
 * Handles `replicator M offline`. It needs force if too few replicas would be left to acknowledge synchronous commits.
 *
 * The member's state does not change, and does not become FAILED for the missing stream. Only a forced `welcome` can
 * make it the primary, and a restart of it is refused. The voucher keeps the order through a restore.
 * Spec: REPLICATOR-1
 */
export function stopReplicator(
  ctx: StepContext,
  name: MemberName,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  if (name === primary) {
    return refused(
      "primary-is-live",
      `'${name}@${ctx.durable.dataservice}' is the primary, which does not replicate: name a replica, or \`switch\` first`,
    );
  }
  const isChange = member(ctx, name).replicator !== "offline";
  const refusal = refuseNoReplica(ctx, name) ?? (force || !isChange ? null : refuseIfAcknowledgerNeeded(ctx, name));
  if (refusal) return refusal;
  logRequest();
  return setAndConfirm(
    ctx,
    { kind: "replicator-offline", awaited: { kind: "replicator", member: name, to: "offline" } },
    (op) => {
      if (!isChange) return;
      setMember(ctx, name, { replicator: "offline" });
      emit(ctx, { kind: "replicator-set", op, member: name, to: "offline" }, op);
    },
  );
}

/**
 * Handles `replicator M online`. Without a primary it only lifts the earlier `offline`, so that the member can be
 * elected. A SHUNNED member is told to follow too, unless it has diverged. Spec: REPLICATOR-2
 */
export function startReplicator(ctx: StepContext, name: MemberName, { logRequest }: CommandOptions): ClusterResponse {
  const primary = activePrimary(ctx);
  const isOrdered = member(ctx, name).replicator !== undefined;
  if (primary === null && !isOrdered) return refuseNoPrimary(ctx);
  const isChange = isOrdered || (primary !== null && name !== primary && !streamsFrom(ctx, name, primary));
  const refusal = isChange && primary !== null ? (refuseNoReplica(ctx, name) ?? refuseDiverged(ctx, name)) : null;
  if (refusal) return refusal;
  logRequest();
  const start = (op: number): void => {
    if (!isChange) return;
    setMember(ctx, name, { replicator: "starting" });
    // The old `follow` command is dropped, because its result must not count as completing this start.
    const { [name]: last, ...others } = ctx.durable.commands;
    if (last?.kind === "follow") ctx.durable = { ...ctx.durable, commands: others };
    emit(ctx, { kind: "replicator-set", op, member: name, to: "online" }, op);
  };
  if (primary === null || primary === name) return setAtOnce(ctx, "replicator-online", start);
  return setAndConfirm(
    ctx,
    { kind: "replicator-online", awaited: { kind: "replicator", member: name, to: "online" } },
    start,
  );
}

function refuseNoReplica(ctx: StepContext, name: MemberName): ClusterResponse | null {
  const server = ctx.live.hosts[name]?.poll.server;
  const named = `'${name}@${ctx.durable.dataservice}'`;
  if (!server || !isReporting(ctx, name))
    return refused("wrong-state", `the agent of ${named} is not reporting: start it first`);
  if (member(ctx, name).role === "replica" && isInRecovery(server.report) && !server.isDamaged) return null;
  return refused("wrong-state", `the server of ${named} does not run as a replica: \`datasource ${name} recover\``);
}

function refuseDiverged(ctx: StepContext, name: MemberName): ClusterResponse | null {
  if (!hasDiverged(ctx, name)) return null;
  return refused(
    "wrong-state",
    `'${name}@${ctx.durable.dataservice}' has writes that the primary does not have: \`datasource ${name} recover\``,
  );
}
