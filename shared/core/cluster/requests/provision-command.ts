/** The operator's commands to rebuild a member's data directory, from another member or from a backup. */
import type { MemberName } from "../../../domain/names.ts";
import { getEngineFacts } from "../members/engines.ts";
import { type ClusterResponse, type CommandOptions, refuseNoPrimary, refused } from "../state/responses.ts";
import { isReporting, isUsableReplica, activePrimary } from "../members/datasources.ts";
import { listDefects } from "../defects/defects.ts";
import { refuseIfAcknowledgerNeeded } from "../durability/too-few.ts";
import { hasDuplicateAgent, refusedAsDuplicate } from "../identity/duplicate-agents.ts";
import { findRunningCopy } from "../members/copies.ts";
import { recordLostWrites, divergedLog } from "../operations/lost-writes.ts";
import { dataAgeMs } from "../members/replication.ts";
import type { ClusterState, OperatorRequest } from "../state/state.ts";
import {
  type StepContext,
  beginOperation,
  emit,
  member,
  nextOp,
  setIdentity,
  setPlan,
  setState,
} from "../state/context.ts";
import { areInDifferentSites } from "../members/sites.ts";
import { getJobRecords } from "../jobs/records.ts";
import { isDataMissing, refuseInPlace, refuseMissingData } from "./recovery-commands.ts";
import { CANNOT_RESTORE } from "../operations/recovery-errors.ts";

/**
 * Handles `datasource M provision` and `datasource M restore`. Both replace the member's data whatever it holds, so
 * they are refused for the primary. Spec: PROVISION-1, BACKUP-3
 */
export function provision(
  ctx: StepContext,
  request: Extract<OperatorRequest, { kind: "datasource-provision" | "datasource-restore" }>,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const { member: name } = request;
  const restoring = request.kind === "datasource-restore" && { fromBackup: true as const };
  const { dataservice } = ctx.durable;
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  if (name === primary) {
    return refused("primary-is-live", `'${name}@${dataservice}' is the primary: \`switch\` to another member first`);
  }
  if (hasDuplicateAgent(ctx, name)) return refusedAsDuplicate(ctx, name);
  const poll = ctx.live.hosts[name]?.poll;
  // Force skips this check, so that an agent that has lost its state can be let back in. Such an agent seems silent,
  // because its polls are refused until then.
  if (!force && (!poll || !isReporting(ctx, name))) {
    return refused(
      "wrong-state",
      `the agent of '${name}@${dataservice}' is not reporting: start it, or \`rex agent setup\` there first`,
    );
  }
  if (restoring && isReporting(ctx, name) && !poll?.backup?.canRestore)
    return refused("wrong-state", `'${name}@${dataservice}' cannot do it: ${CANNOT_RESTORE}`);
  const isInPlace = request.kind === "datasource-provision" && request.inPlace === true;
  const unable = isInPlace && refuseInPlace(ctx, name, "provision");
  if (unable) return unable;
  // Only PostgreSQL's agent can make the directory.
  if (isDataMissing(ctx, name) && poll?.server?.engine !== "postgres") return refuseMissingData(name);
  const newest = getJobRecords(ctx, "backup").find(({ state }) => state === "done");
  if (restoring && !force && newest?.verified === "failed") {
    const remedy = `run \`datasource ${name} provision\`, or take a new \`backup\` first; if you have fixed the cause, \`backup verify\``;
    return refused("wrong-state", `the newest backup of '${dataservice}' has failed its verification: ${remedy}`);
  }
  const copy = findRunningCopy(ctx, name);
  if (copy !== null) {
    return refused(
      "wrong-state",
      `the data of '${name}@${dataservice}' is being cloned from '${copy.source}' already: wait for the clone to finish, or \`cancel\` it first`,
    );
  }
  const refusal = force || member(ctx, name).state !== "online" ? null : refuseIfAcknowledgerNeeded(ctx, name);
  if (refusal) return refusal;
  const from = request.kind === "datasource-restore" ? primary : request.from;
  const sourceError = from === null ? null : whyNoSource(ctx, from, { name, primary });
  if (sourceError !== null) return refused("target-not-eligible", sourceError);
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, request.kind, true);
  const source = from ?? chooseSource(ctx, name, primary);
  const own = divergedLog(ctx, name, primary);
  recordLostWrites(ctx, name, own);
  emit(
    ctx,
    { kind: "provision-started", op, member: name, source, ...restoring, own, ...(isInPlace && { isInPlace }) },
    op,
  );
  // The old server keeps running until the copy is complete. No clients should be routed to a server that is about to
  // be replaced.
  if (member(ctx, name).state === "online") setState(ctx, name, "offline", { kind: "none" });
  const step = {
    kind: "provisioning",
    source,
    ...restoring,
    ...(isInPlace && { inPlace: "always" as const }),
  } as const;
  const none = { waiting: [], recovered: [], failed: [] };
  setPlan(ctx, { kind: "recover", op, member: name, step, isWhole: false, ...none });
  if (force) setIdentity(ctx, name, { readmitOp: op });
  return { kind: "accepted", op };
}

function whyNoSource(
  ctx: StepContext,
  from: MemberName,
  { name, primary }: { name: MemberName; primary: MemberName },
): string | null {
  const { dataservice, members } = ctx.durable;
  if (!Object.hasOwn(members, from))
    return `'${from}' is not a member: its members are ${Object.keys(members).join(", ")}`;
  if (from === name) return `'${name}@${dataservice}' cannot be cloned from itself: name another member`;
  if (from !== primary && !getEngineFacts(ctx, primary).canCopyReplica)
    return `'${from}@${dataservice}' is a replica, and with this engine only a clone of the primary is complete: name no member`;
  if (from === primary || isUsableReplica(ctx, from, primary)) return null;
  return `'${from}@${dataservice}' is not an ONLINE replica of '${primary}': name another member, or none`;
}

/**
 * Chooses the source of a copy: the replica with the fewest sessions through connectors, then the one with the least
 * lag, and the primary if there is no replica without a grave defect. A source in the member's own site is preferred.
 * Spec: PROVISION-1
 */
function chooseSource(ctx: StepContext, name: MemberName, primary: MemberName): MemberName {
  if (!getEngineFacts(ctx, primary).canCopyReplica) return primary;
  const replicas = Object.keys(ctx.durable.members)
    .filter((other) => other !== name && other !== primary)
    .filter((other) => isReporting(ctx, other) && isUsableReplica(ctx, other, primary))
    .filter((other) => listDefects(ctx, other).every(({ grade }) => grade !== "grave"));
  const lagMs = (other: MemberName): number => dataAgeMs(ctx, other) ?? Infinity;
  const sorted = replicas.toSorted(
    (a, b) => countSessions(ctx, a) - countSessions(ctx, b) || Math.sign(lagMs(a) - lagMs(b)) || (a < b ? -1 : 1),
  );
  return [...sorted, primary].find((other) => !areInDifferentSites(ctx, name, other)) ?? sorted[0] ?? primary;
}

function countSessions({ live }: Pick<ClusterState, "live">, name: MemberName): number {
  const targets = Object.values(live.hosts).flatMap(({ poll }) => poll.connector?.targets ?? []);
  return targets.reduce((sum, target) => sum + (target.member === name ? target.active : 0), 0);
}
