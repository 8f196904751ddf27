/** Operators' commands to change the servers' configuration, and to cancel such a change. */
import type { ConfigChange } from "../../../domain/config-change.ts";
import { differingNames, edited, plainName } from "../../../domain/config-rules.ts";
import type { MemberName } from "../../../domain/names.ts";
import { listed } from "../../../domain/problems/declare.ts";
import { KNOWS_CONFIG } from "../../../domain/protocol-history.ts";
import { nextOp, type StepContext } from "../context.ts";
import { isHeard, isStoppedByHost, livingPrimary } from "../datasources.ts";
import { engineOf } from "../engines.ts";
import { isUndoable } from "../operations/switchover.ts";
import { type Answer, noPrimary, refused } from "../responses.ts";
import type { ClusterState, OperatorRequest } from "../state.ts";
import { configOf, isBehindPrimary, setConfig } from "./orders.ts";
import { fail, isCommitted, isFit, isOwnOperation, now, recordOf, tell as note } from "./steps.ts";

interface Asked {
  by: string;
  tell: () => void;
}

type ConfigRequest = Extract<OperatorRequest, { kind: ConfigChange["kind"] }>;

/**
 * These commands are refused during a change. They would promote or restart a replica whose new document is not
 * verified yet, or start a second change.
 */
const WAIT_FOR_CONFIG: ReadonlySet<OperatorRequest["kind"]> = new Set([
  "config",
  "config-undo",
  "switch",
  "restart",
  "datasource-restart",
]);

export function refuseDuringConfig(state: ClusterState, { kind }: OperatorRequest): Answer | null {
  const { change } = configOf(state);
  if (!change || !WAIT_FOR_CONFIG.has(kind)) return null;
  // A host that is shutting down stops its server anyway. Refusing its switch would only cause a failover.
  const primary = livingPrimary(state);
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
export function changeConfig(ctx: StepContext, request: ConfigRequest, { by, tell }: Asked): Answer {
  const { dataservice, epoch } = ctx.durable;
  const { current, previous, issued } = configOf(ctx);
  const primary = livingPrimary(ctx);
  if (primary === null) return noPrimary(ctx);
  if (!isHeard(ctx, primary) || isBehindPrimary(ctx))
    return refused("no-active-primary", `the primary '${primary}@${dataservice}' has not reported yet: try again`);
  const content = request.kind === "config" ? edited(engineOf(ctx, primary), current, request) : previous;
  if (content === null)
    return refused("wrong-state", "no earlier configuration is known: `config` shows the current one");
  if (typeof content === "string") return refused("config-refused", content);
  const old = withOldAgents(ctx);
  if (old.length > 0) return refused("agent-too-old", `the agent of ${listed(old)} is too old to support \`config\``);
  const replicas = inTurn(ctx, primary);
  if (replicas.length === 0) {
    const detail = `no replica of '${dataservice}' is ONLINE and replicating: a change is tested on a replica before the primary gets it`;
    return refused("wrong-state", detail);
  }
  tell();
  const differing = differingNames(current, content);
  const hasRules = current.hba.join("\n") !== content.hba.join("\n");
  const { settings, hba } = content;
  const next = { number: issued + 1, wallMs: Math.floor(ctx.live.wallMs), settings, hba };
  // Unchanged content keeps its number. The rollout still runs, and so verifies it again on every member.
  const document = differing.length > 0 || hasRules ? next : current;
  const typed = request.kind === "config" ? Object.keys(request.settings ?? {}).map(plainName) : [];
  const change: ConfigChange = {
    op: nextOp(ctx),
    kind: request.kind,
    startedWallMs: ctx.live.wallMs,
    document,
    names: [...new Set([...differing, ...typed])],
    mayRestart: request.restart,
    epoch,
    step: { kind: "trying" },
    serial: 0,
    since: now(ctx),
    waiting: [...replicas, primary],
    reached: [],
    proved: [],
    failure: null,
    restored: [],
  };
  setConfig(ctx, { issued: Math.max(issued, document.number), change });
  ctx.effects.push({ kind: "operation", record: recordOf(change) });
  note(ctx, { kind: "config-started", op: change.op, number: document.number, names: change.names, hasRules, by });
  return { kind: "accepted", op: change.op };
}

export function withOldAgents({ durable: { members, identities } }: ClusterState): MemberName[] {
  const isOld = (protocol = 0): boolean => protocol > 0 && protocol < KNOWS_CONFIG;
  return Object.keys(members).filter((name) => isOld(identities[name]?.protocol));
}

/**
 * Returns the replicas that can test a change, in the order of their turns. The one that a failover needs least goes
 * first, because the change may break it.
 */
function inTurn(state: ClusterState, primary: MemberName): MemberName[] {
  return Object.values(state.durable.members)
    .filter(({ name }) => name !== primary && isFit(state, name, primary))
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
export function cancelConfig(ctx: StepContext, meant: number | undefined, { by, tell }: Asked): Answer | null {
  const { change } = configOf(ctx);
  if (!change) return null;
  const { operation } = ctx.durable;
  const isShown = operation === null || isOwnOperation(ctx, change);
  if (meant !== change.op && !(isShown && (meant === undefined || meant === operation?.op))) return null;
  const { op } = change;
  if (!canCancelConfig(ctx, change)) {
    const why = change.failure === null ? "can no longer be undone" : "is being undone already";
    return refused("operation-under-way", `operation ${op} ${why}: wait for it to finish`);
  }
  tell();
  note(ctx, { kind: "operation-cancelled", op, by });
  fail(ctx, change, { code: "cancelled", member: null, detail: "" });
  return { kind: "accepted", op };
}
