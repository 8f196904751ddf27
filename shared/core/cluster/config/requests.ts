/** Operators' commands to change the servers' configuration, and to cancel such a change. */
import type { ConfigChange } from "../../../domain/config-change.ts";
import { listChangedSettings, applyConfigEdit, normalizeConfigName } from "../../../domain/config-rules.ts";
import type { MemberName } from "../../../domain/names.ts";
import { nextOp, type StepContext } from "../state/context.ts";
import { isReporting, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { getMemberEngine } from "../members/engines.ts";
import { isUndoable } from "../operations/switchover.ts";
import { type ClusterResponse, refuseNoPrimary, refused } from "../state/responses.ts";
import type { ClusterState, OperatorRequest } from "../state/state.ts";
import { getConfigState, isBehindPrimary, setConfig } from "./orders.ts";
import {
  failConfigChange,
  isCommitted,
  canTestConfig,
  isOwnOperation,
  currentMoment,
  toOperationRecord,
  emitConfigEvent as note,
} from "./steps.ts";

interface ConfigCommandOptions {
  by: string;
  logRequest: () => void;
}

type ConfigRequest = Extract<OperatorRequest, { kind: ConfigChange["kind"] }>;

/**
 * These commands are refused during a change. They would promote or restart a replica whose new document is not
 * verified yet, or start a second change. Spec: CONFIG-4
 */
const WAIT_FOR_CONFIG: ReadonlySet<OperatorRequest["kind"]> = new Set([
  "config",
  "config-undo",
  "switch",
  "upgrade",
  "restart",
  "datasource-restart",
]);

export function refuseDuringConfig(state: ClusterState, { kind }: OperatorRequest): ClusterResponse | null {
  const { change } = getConfigState(state);
  if (!change || !WAIT_FOR_CONFIG.has(kind)) return null;
  // Allow the switch away from a primary whose host is shutting down. That host stops its server anyway, so a refusal
  // would only cause a failover.
  const primary = activePrimary(state);
  if (kind === "switch" && primary !== null && isStoppedByHost(state, primary)) return null;
  const orCancel = canCancelConfig(state, change) ? ", or `cancel` it" : "";
  return refused(
    "operation-under-way",
    `operation ${change.op} changes the configuration: wait for it to finish${orCancel}`,
  );
}

/**
 * Starts the rollout of an edited document, or of the previous one for `config undo`. It is refused without a replica
 * on which to test the change first. Spec: CONFIG-1
 */
export function changeConfig(
  ctx: StepContext,
  request: ConfigRequest,
  { by, logRequest }: ConfigCommandOptions,
): ClusterResponse {
  const { dataservice, epoch } = ctx.durable;
  const { current, previous, issued } = getConfigState(ctx);
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  if (!isReporting(ctx, primary) || isBehindPrimary(ctx))
    return refused("no-active-primary", `the primary '${primary}@${dataservice}' has not reported yet: try again`);
  const content =
    request.kind === "config" ? applyConfigEdit(getMemberEngine(ctx, primary), current, request) : previous;
  if (content === null)
    return refused("wrong-state", "no earlier configuration is known: `config` shows the current one");
  if (typeof content === "string") return refused("config-refused", content);
  const replicas = listReplicasInOrder(ctx, primary);
  if (replicas.length === 0) {
    const detail = `no replica of '${dataservice}' is ONLINE and replicating: a change is tested on a replica before the primary gets it`;
    return refused("wrong-state", detail);
  }
  logRequest();
  const differing = listChangedSettings(current, content);
  const hasHbaChanges = current.hba.join("\n") !== content.hba.join("\n");
  const { settings, hba } = content;
  const next = { number: issued + 1, wallMs: Math.floor(ctx.live.wallMs), settings, hba };
  // If the edit changes nothing, the document keeps its number. The rollout still runs, and so verifies the document
  // again on every member.
  const document = differing.length > 0 || hasHbaChanges ? next : current;
  const requestedNames = request.kind === "config" ? Object.keys(request.settings ?? {}).map(normalizeConfigName) : [];
  const change: ConfigChange = {
    op: nextOp(ctx),
    kind: request.kind,
    startedWallMs: ctx.live.wallMs,
    document,
    names: [...new Set([...differing, ...requestedNames])],
    mayRestart: request.restart,
    epoch,
    step: { kind: "trying" },
    serial: 0,
    since: currentMoment(ctx),
    waiting: [...replicas, primary],
    reached: [],
    proved: [],
    failure: null,
    restored: [],
  };
  setConfig(ctx, { issued: Math.max(issued, document.number), change });
  ctx.effects.push({ kind: "operation", record: toOperationRecord(change) });
  note(ctx, {
    kind: "config-started",
    op: change.op,
    number: document.number,
    names: change.names,
    hasRules: hasHbaChanges,
    by,
  });
  return { kind: "accepted", op: change.op };
}

/**
 * Returns the replicas that can test a change, in the order of their turns. The one that a failover needs least goes
 * first, because the change may break it.
 */
function listReplicasInOrder(state: ClusterState, primary: MemberName): MemberName[] {
  return Object.values(state.durable.members)
    .filter(({ name }) => name !== primary && canTestConfig(state, name, primary))
    .toSorted(
      (a, b) =>
        Number(b.neverPrimary) - Number(a.neverPrimary) || a.priority - b.priority || (a.name < b.name ? 1 : -1),
    )
    .map(({ name }) => name);
}

export function canCancelConfig(state: ClusterState, change: ConfigChange): boolean {
  const { plan } = state.durable;
  if (change.failure !== null) return false;
  if (isOwnOperation(state, change) && plan?.kind === "switch") return isUndoable(plan.step);
  return !isCommitted(state, change) || change.reached.length === 0;
}

/** Cancels the change under way. Returns null if the `cancel` is meant for another operation. Spec: CONFIG-4 */
export function cancelConfig(
  ctx: StepContext,
  targetOp: number | undefined,
  { by, logRequest }: ConfigCommandOptions,
): ClusterResponse | null {
  const { change } = getConfigState(ctx);
  if (!change) return null;
  const { operation } = ctx.durable;
  const isShown = operation === null || isOwnOperation(ctx, change);
  if (targetOp !== change.op && !(isShown && (targetOp === undefined || targetOp === operation?.op))) return null;
  const { op } = change;
  if (!canCancelConfig(ctx, change)) {
    const why = change.failure === null ? "can no longer be undone" : "is being undone already";
    return refused("operation-under-way", `operation ${op} ${why}: wait for it to finish`);
  }
  logRequest();
  note(ctx, { kind: "operation-cancelled", op, by });
  failConfigChange(ctx, change, { code: "cancelled", member: null, detail: "" });
  return { kind: "accepted", op };
}
