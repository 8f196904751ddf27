/**
 * Operators' commands to stop and start the replication of one replica. Its agent gets the order with its next replies.
 */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, member, setMember, type StepContext } from "../context.ts";
import { hasDiverged, isHeard, livingPrimary, streamsFrom } from "../datasources.ts";
import { refuseFewer } from "../durability/too-few.ts";
import { type Answer, type CommandOptions, noPrimary, refused, setAtOnce } from "../responses.ts";
import { setAndConfirm } from "../confirmations.ts";

/**
 * Handles `replicator M offline`. It needs force if too few replicas would be left to acknowledge synchronous commits.
 * Spec: REPLICATOR-1
 */
export function stopReplicator(ctx: StepContext, name: MemberName, { force, tell }: CommandOptions): Answer {
  const primary = livingPrimary(ctx);
  if (primary === null) return noPrimary(ctx);
  if (name === primary) {
    return refused(
      "primary-is-live",
      `'${name}@${ctx.durable.dataservice}' is the primary, which does not replicate: name a replica, or \`switch\` first`,
    );
  }
  const isNews = member(ctx, name).replicator !== "offline";
  const obstacle = refuseNoReplica(ctx, name) ?? (force || !isNews ? null : refuseFewer(ctx, name));
  if (obstacle) return obstacle;
  tell();
  return setAndConfirm(
    ctx,
    { kind: "replicator-offline", awaited: { kind: "replicator", member: name, to: "offline" } },
    (op) => {
      if (!isNews) return;
      setMember(ctx, name, { replicator: "offline" });
      emit(ctx, { kind: "replicator-set", op, member: name, to: "offline" }, op);
    },
  );
}

/**
 * Handles `replicator M online`. Without a primary it only lifts the earlier `offline`, so that the member can be
 * elected. Spec: REPLICATOR-2
 */
export function startReplicator(ctx: StepContext, name: MemberName, { tell }: CommandOptions): Answer {
  const primary = livingPrimary(ctx);
  const isOrdered = member(ctx, name).replicator !== undefined;
  if (primary === null && !isOrdered) return noPrimary(ctx);
  const isNews = isOrdered || (primary !== null && name !== primary && !streamsFrom(ctx, name, primary));
  const obstacle = isNews && primary !== null ? (refuseNoReplica(ctx, name) ?? refuseDiverged(ctx, name)) : null;
  if (obstacle) return obstacle;
  tell();
  const start = (op: number): void => {
    if (!isNews) return;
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

function refuseNoReplica(ctx: StepContext, name: MemberName): Answer | null {
  const server = ctx.live.hosts[name]?.poll.server;
  const named = `'${name}@${ctx.durable.dataservice}'`;
  if (!server || !isHeard(ctx, name))
    return refused("wrong-state", `the agent of ${named} is not reporting: start it first`);
  if (member(ctx, name).role === "replica" && isInRecovery(server.report) && !server.isDamaged) return null;
  return refused("wrong-state", `the server of ${named} does not run as a replica: \`datasource ${name} recover\``);
}

function refuseDiverged(ctx: StepContext, name: MemberName): Answer | null {
  if (!hasDiverged(ctx, name)) return null;
  return refused(
    "wrong-state",
    `'${name}@${ctx.durable.dataservice}' has writes that the primary does not have: \`datasource ${name} recover\``,
  );
}
