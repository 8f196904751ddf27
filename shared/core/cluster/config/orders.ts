/**
 * Decides which configuration document (a numbered version of the settings of `rex config`) each member should have.
 * Builds the order in a poll's reply that tells the member's agent to try or to apply that document.
 */
import type { ConfigChange, ConfigState } from "../../../domain/config-change.ts";
import type { Poll, ConfigDocument, ConfigOrder, ConfigOutcome, ConfigReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isSameVersion, NO_CONFIG } from "../../../domain/server-config.ts";
import { emit, type StepContext } from "../state/context.ts";
import { activePrimary } from "../members/datasources.ts";
import { findRunningCopy } from "../members/copies.ts";
import type { ClusterState } from "../state/state.ts";
import { isRestoring } from "../state/voucher.ts";

/** How often a member that has failed to apply the current document is told to apply it again. */
const RETRY_EVERY_MS = 60_000;

const NOTHING_STORED: ConfigState = { current: NO_CONFIG, previous: null, issued: 0, change: null };

export function getConfigState({ durable }: Pick<ClusterState, "durable">): ConfigState {
  return durable.config ?? NOTHING_STORED;
}

export function setConfig(ctx: StepContext, patch: Partial<ConfigState>): void {
  ctx.durable = { ...ctx.durable, config: { ...getConfigState(ctx), ...patch } };
}

export function getConfigReport({ live }: Pick<ClusterState, "live">, name: MemberName): ConfigReport {
  return live.hosts[name]?.poll.config ?? NO_CONFIG;
}

/**
 * The document that a member should have. That is the new one once the member's turn in a rollout has begun, unless
 * that rollout has failed. Otherwise it is the current one.
 */
export function desiredDocument(state: ClusterState, name: MemberName): ConfigDocument {
  const { current, change } = getConfigState(state);
  return change?.failure === null && change.reached.includes(name) ? change.document : current;
}

/**
 * Returns the member's result of trying or applying the document in the current step of the change, or undefined if it
 * has reported none yet.
 */
export function findStepOutcome(
  state: ClusterState,
  change: ConfigChange,
  name: MemberName,
): ConfigOutcome | undefined {
  const { run } = getConfigReport(state, name);
  return run?.id === buildOrderId(change) ? run.outcome : undefined;
}

function buildOrderId({ op, startedWallMs, serial }: ConfigChange): string {
  return `${op}.${Math.floor(startedWallMs)}.${serial}`;
}

/**
 * Whether the primary has a newer document than this coordinator ever issued, as after a restore of the coordinator's
 * storage. Spec: CONFIG-6
 */
export function isBehindPrimary(state: ClusterState): boolean {
  const primary = activePrimary(state);
  return primary !== null && getConfigReport(state, primary).number > getConfigState(state).issued;
}

/**
 * Makes the primary's document the current one. That is safe because the primary gets a document last, after it has
 * worked on a replica. What `config undo` would have brought back is lost. If the primary is replaced before this
 * coordinator has heard it, its successor's document counts, even if that is older. Spec: CONFIG-6
 */
export function adoptFromPrimary(ctx: StepContext): void {
  const member = activePrimary(ctx);
  const { document, ...held } = member === null ? { document: undefined, ...NO_CONFIG } : getConfigReport(ctx, member);
  if (member === null || !document || !isSameVersion(document, held)) return;
  setConfig(ctx, { current: document, previous: null, issued: document.number });
  emit(ctx, { kind: "config-adopted", number: document.number, member });
}

/**
 * Builds the `config` field of a reply, which tells the agent what to do with which document. The document itself is
 * included only until a poll reports the order's id. A reply with a document forces a write to storage. That write
 * fails on a replaced instance of the coordinator, which therefore cannot send one.
 */
export function configOrder(ctx: StepContext, poll: Poll): { config: ConfigOrder } | undefined {
  if (!ctx.durable.config && !poll.config) return undefined;
  if (!poll.server || isRestoring(ctx)) return undefined;
  const order = orderForStep(ctx, poll.host) ?? orderToConverge(ctx, poll);
  if (!order) return undefined;
  if (poll.config?.run?.id === order.id) return { config: { id: order.id, action: order.action } };
  ctx.confirm = true;
  return { config: order };
}

function orderForStep(state: ClusterState, name: MemberName): ConfigOrder | null {
  const { change } = getConfigState(state);
  if (!change) return null;
  const { step, document, waiting } = change;
  if (step.kind === "trying")
    return waiting.includes(name) ? { id: buildOrderId(change), action: "try", document } : null;
  const isOrdered = (step.kind === "applying" || step.kind === "verifying") && step.member === name;
  return isOrdered ? { id: buildOrderId(change), action: "apply", document: desiredDocument(state, name) } : null;
}

/**
 * Returns the order with which a member catches up with the document that it should have, outside its turn in a
 * rollout, or null if there is nothing to do. A member needs this after it was away, has joined or was rebuilt, and
 * after a change has failed. Spec: CONFIG-5
 */
function orderToConverge(state: ClusterState, { host, server }: Poll): ConfigOrder | null {
  const [held, document, primary] = [getConfigReport(state, host), desiredDocument(state, host), activePrimary(state)];
  if (isBehindPrimary(state)) return host === primary ? { id: "tell", action: "tell" } : null;
  // This member has a higher document number than the coordinator ever issued. Only the primary's document shows
  // whether that one is valid or was abandoned, so wait until the primary has polled.
  const isPrimaryKnown = primary !== null && state.live.hosts[primary] !== undefined;
  if (held.number > getConfigState(state).issued && !isPrimaryKnown) return null;
  if (server?.isDamaged || findRunningCopy(state, host) || state.durable.phase.kind === "founding") return null;
  if (state.live.hosts[host]?.otherCluster) return null;
  const prefix = `v${document.number}.${document.wallMs}.`;
  if (held.run?.id.startsWith(prefix) && !held.run.outcome) return { id: held.run.id, action: "apply", document };
  if (isSameVersion(held, document)) return null;
  // An agent runs each id only once. This id changes every `RETRY_EVERY_MS`, so a failed order is retried.
  const id = `${prefix}${Math.floor(state.live.at / RETRY_EVERY_MS)}`;
  return { id, action: "apply", document };
}
