/** The operator's commands for a major upgrade, and the other commands that it holds up. Spec: UPGRADE-2, UPGRADE-5 */
import { formatUtcIso } from "../../../domain/utc.ts";
import {
  emit,
  newOperation,
  nextOp,
  recordFinishedOperation,
  setMember,
  setState,
  type StepContext,
} from "../state/context.ts";
import { activePrimary, isReporting, streamsFrom } from "../members/datasources.ts";
import { bestTarget } from "../operations/switchover.ts";
import { type ClusterResponse, refused, refuseNoPrimary } from "../state/responses.ts";
import type { OperationRecord, OperatorRequest, Upgrade } from "../state/state.ts";
import { getUpgrade, orderJob, setUpgrade, tell } from "./record.ts";
import { canCancelUpgrade } from "./state.ts";
import { adoptSystem } from "../identity/system.ts";
import { beginRemoval, goBack } from "./steps.ts";
import { isProtected } from "../durability/sync-sets.ts";
import { recordPossibleLoss } from "../operations/lost-writes.ts";
import { isHeldByUpgrade } from "../state/upgrade-holds.ts";
import { PROTOCOL_VERSION } from "../../../domain/version.ts";

type UpgradeRequest = Extract<OperatorRequest, { kind: `upgrade${string}` }>;

const MANUAL = "docs/operate/upgrade-postgresql.md has the procedure by hand";

export function handleUpgradeRequest(
  ctx: StepContext,
  request: UpgradeRequest,
  logRequest: () => void,
): ClusterResponse {
  const { upgrade } = ctx.durable;
  if (request.kind === "upgrade" && !upgrade) return beginUpgrade(ctx, request, logRequest);
  if (!upgrade) return refused("wrong-state", `'${ctx.durable.dataservice}' has no upgrade to finish or undo`);
  // The console checks before it asks, also when it only repeats what is left.
  if (request.kind === "upgrade" && request.check && refuseToGoOn(upgrade, request) === null) {
    const [op, { to, primary: member }] = [recordFinishedOperation(ctx, "upgrade"), upgrade];
    ctx.effects.push({ kind: "transcript", op, entry: { kind: "upgrade-progress", op, to, news: "begun", member } });
    return { kind: "accepted", op };
  }
  const refusal = request.kind === "upgrade-undo" ? refuseUndo(ctx, upgrade) : refuseToGoOn(upgrade, request);
  if (refusal !== null) return refused("wrong-state", refusal);
  logRequest();
  const operation = beginOwnOperation(ctx, request.kind);
  // Going on with an upgrade that was undone leads to the old version, which is no success of `upgrade to`.
  const failure = request.kind === "upgrade" && upgrade.isBack ? "upgrade-undone" : "";
  setUpgrade(ctx, { operation, failure, failures: {}, retryWallMs: 0 });
  if (request.kind === "upgrade-undo") undo(ctx);
  else if (request.kind === "upgrade-finish") beginRemoval(ctx, upgrade.isBack ? "discard" : "finish");
  else resume(ctx);
  return { kind: "accepted", op: operation.op };
}

function beginOwnOperation(ctx: StepContext, kind: UpgradeRequest["kind"]): OperationRecord {
  const record = newOperation(ctx, nextOp(ctx), kind, true);
  ctx.effects.push({ kind: "operation", record });
  return record;
}

function beginUpgrade(
  ctx: StepContext,
  { version: to, check }: Extract<UpgradeRequest, { kind: "upgrade" }>,
  logRequest: () => void,
): ClusterResponse {
  const primary = activePrimary(ctx);
  const server = primary === null ? null : ctx.live.hosts[primary]?.poll.server;
  if (primary === null || !server?.systemId) return refuseNoPrimary(ctx);
  if (server.engine !== "postgres")
    return refused(
      "not-supported",
      "MariaDB and MySQL are upgraded one member at a time: see docs/operate/upgrade-mysql.md",
    );
  const from = Number.parseInt(server.engineVersion, 10);
  if (to <= from) return refused("wrong-state", `'${primary}' runs PostgreSQL ${from}: name a later major version`);
  const refusal = findObstacle(ctx, primary);
  if (refusal) return refusal;
  logRequest();
  const operation = beginOwnOperation(ctx, "upgrade");
  const upgrade: Upgrade = {
    op: operation.op,
    operation,
    to,
    primary,
    step: { kind: "checking", isAll: check },
    oldSystemId: server.systemId,
    newSystemId: "",
    forecastMs: 0,
    pausedWallMs: 0,
    end: null,
    oldEpoch: 0,
    isCommitted: false,
    isBack: false,
    failure: "",
    jobs: {},
    waiting: [],
    turn: null,
    failures: {},
    retryWallMs: 0,
    needSource: [],
  };
  ctx.durable = { ...ctx.durable, upgrade };
  tell(ctx, "checking", primary);
  for (const name of Object.keys(ctx.durable.members)) orderJob(ctx, name, check ? "check" : "prepare");
  return { kind: "accepted", op: operation.op };
}

function findObstacle(ctx: StepContext, primary: string): ClusterResponse | null {
  const { members, identities, policy } = ctx.durable;
  if (policy !== "automatic")
    return refused("wrong-state", "an upgrade goes back by itself if it fails: `set policy automatic` first");
  const old = Object.keys(members).find((name) => (identities[name]?.protocol ?? Infinity) < PROTOCOL_VERSION);
  if (old !== undefined) return refused("agent-too-old", `the agent of '${old}' is of the previous release`);
  const replicas = Object.keys(members).filter((name) => name !== primary);
  const absent = replicas.find(
    (name) => members[name]?.state !== "online" || !isReporting(ctx, name) || !streamsFrom(ctx, name, primary),
  );
  if (absent !== undefined)
    return refused(
      "wrong-state",
      `'${absent}' is not an ONLINE replica: \`recover\` it, or \`member remove ${absent}\``,
    );
  if (bestTarget(ctx, replicas, primary) !== null) return null;
  return refused("no-candidate", `an upgrade needs a replica that could take over if it fails. Without one, ${MANUAL}`);
}

function refuseToGoOn({ to, isBack, waiting, turn }: Upgrade, request: UpgradeRequest): string | null {
  const left = `${waiting.join(", ")} must first get the dataservice's version: \`upgrade to ${to}\` tries again`;
  if (request.kind === "upgrade-finish") return waiting.length > 0 || turn ? left : null;
  const isRepeated = request.kind === "upgrade" && request.version === to;
  if (isRepeated && (waiting.length > 0 || !isBack)) return null;
  return waiting.length > 0 ? left : `the directories of the upgrade to ${to} are still kept: \`upgrade finish\` first`;
}

/** Tries again what has failed after the point of no return. */
function resume(ctx: StepContext): void {
  const { waiting, isCommitted, step } = getUpgrade(ctx);
  if (step.kind !== "undoing") setUpgrade(ctx, { step: { kind: "moving" } });
  for (const name of Object.keys(ctx.durable.members))
    if (isCommitted && !waiting.includes(name)) orderJob(ctx, name, "settle");
}

function refuseUndo(ctx: StepContext, { isBack, waiting, turn, primary }: Upgrade): string | null {
  if (isBack) return "the upgrade has been undone already";
  if (ctx.durable.phase.kind !== "vacant")
    return `'${primary}' is not known to be lost: \`upgrade undo\` is only for a dataservice without a primary. If its host is down for good, run \`failover --force\` first`;
  const hasOldCopy = waiting.some((name) => name !== turn?.member || turn.stage !== "joining");
  return hasOldCopy ? null : "no replica has the old version's data any more";
}

/** Returns to the old cluster after the point of no return. */
function undo(ctx: StepContext): void {
  const { primary, pausedWallMs, oldSystemId, oldEpoch } = getUpgrade(ctx);
  tell(ctx, "abandoned", primary, { detail: formatUtcIso(pausedWallMs) });
  const waiting = Object.keys(ctx.durable.members);
  setUpgrade(ctx, {
    isBack: true,
    step: { kind: "undoing", sinceWallMs: ctx.live.wallMs },
    jobs: {},
    turn: null,
    waiting,
    needSource: [],
  });
  if (!isProtected(ctx)) recordPossibleLoss(ctx, primary, null);
  adoptSystem(ctx, oldSystemId);
  // No old replica continues the new cluster's reigns, so they must not count as the history to be continued.
  const reigns = ctx.durable.reigns.map((reign) =>
    reign.epoch > oldEpoch ? { ...reign, opened: false, fork: null } : reign,
  );
  ctx.durable = { ...ctx.durable, reigns };
  setMember(ctx, primary, { role: "replica" });
  setState(ctx, primary, "offline", { kind: "none" });
}

/** Returns null unless `op` names a running upgrade, or nothing is named while one runs. Spec: CANCEL-1 */
export function cancelUpgrade(
  ctx: StepContext,
  op: number | undefined,
  { by, logRequest }: { by: string; logRequest: () => void },
): ClusterResponse | null {
  const { upgrade } = ctx.durable;
  if (!upgrade?.operation || (op ?? upgrade.operation.op) !== upgrade.operation.op) return null;
  const own = upgrade.operation.op;
  if (!canCancelUpgrade(upgrade))
    return refused("operation-under-way", `operation ${own} can no longer be undone: wait for it to finish`);
  logRequest();
  const entry = { kind: "operation-cancelled", op: own, by } as const;
  emit(ctx, entry);
  ctx.effects.push({ kind: "transcript", op: own, entry });
  goBack(ctx, "cancelled");
  return { kind: "accepted", op: own };
}

/** Refuses what would get in an upgrade's way. A failover stays possible, because the primary may be lost. */
export function refuseDuringUpgrade(ctx: StepContext, request: OperatorRequest): ClusterResponse | null {
  const { upgrade } = ctx.durable;
  if (request.kind === "failover") return null;
  if (upgrade?.operation) {
    const orCancel = canCancelUpgrade(upgrade) ? ", or `cancel` it" : "";
    return refused(
      "operation-under-way",
      `operation ${upgrade.operation.op} is a major upgrade: wait for it to finish${orCancel}`,
    );
  }
  if (!("member" in request) || !isHeldByUpgrade(ctx, request.member)) return null;
  // These need no server.
  if (request.kind === "datasource-shun" || request.kind === "datasource-fail") return null;
  const remedy = upgrade
    ? `\`upgrade to ${upgrade.to}\` changes that`
    : "see step 6 of docs/operate/upgrade-postgresql.md";
  return refused("wrong-state", `'${request.member}' has another major version than the dataservice: ${remedy}`);
}
