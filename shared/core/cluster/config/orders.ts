/** Which document each member is to hold, and the order in its reply. */
import type { ConfigChange, ConfigState } from "../../../domain/config-change.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { KNOWS_CONFIG } from "../../../domain/protocol-history.ts";
import {
  type ConfigDocument,
  type ConfigOrder,
  type ConfigOutcome,
  type ConfigReport,
  isSameVersion,
  NO_CONFIG,
} from "../../../domain/server-config.ts";
import { emit, type StepContext } from "../context.ts";
import { livingPrimary } from "../datasources.ts";
import { copyInto } from "../operations/copies.ts";
import type { ClusterState } from "../state.ts";
import { isRestoring } from "../voucher.ts";

/** How often a member is ordered again that has failed to apply the current document. */
const RETRY_EVERY_MS = 60_000;

const NOTHING_STORED: ConfigState = { current: NO_CONFIG, previous: null, issued: 0, change: null };

export function configOf({ durable }: Pick<ClusterState, "durable">): ConfigState {
  return durable.config ?? NOTHING_STORED;
}

export function setConfig(ctx: StepContext, patch: Partial<ConfigState>): void {
  ctx.durable = { ...ctx.durable, config: { ...configOf(ctx), ...patch } };
}

export function reportOf({ live }: Pick<ClusterState, "live">, name: MemberName): ConfigReport {
  return live.hosts[name]?.poll.config ?? NO_CONFIG;
}

export function wantedBy(state: ClusterState, name: MemberName): ConfigDocument {
  const { current, change } = configOf(state);
  return change?.failure === null && change.reached.includes(name) ? change.document : current;
}

/** How the member has answered the order of the present step; undefined until it has. */
export function outcomeOf(state: ClusterState, change: ConfigChange, name: MemberName): ConfigOutcome | undefined {
  const { run } = reportOf(state, name);
  return run?.id === idOf(change) ? run.outcome : undefined;
}

function idOf({ op, startedWallMs, serial }: ConfigChange): string {
  return `${op}.${Math.floor(startedWallMs)}.${serial}`;
}

/** Whether the primary holds a document that this coordinator has forgotten. Spec: CONFIG-6 */
export function isBehindPrimary(state: ClusterState): boolean {
  const primary = livingPrimary(state);
  return primary !== null && reportOf(state, primary).number > configOf(state).issued;
}

/** The primary gets a document last, so the one that it holds has worked. Spec: CONFIG-6 */
export function adoptFromPrimary(ctx: StepContext): void {
  const member = livingPrimary(ctx);
  const { document, ...held } = member === null ? { document: undefined, ...NO_CONFIG } : reportOf(ctx, member);
  if (member === null || !document || !isSameVersion(document, held)) return;
  setConfig(ctx, { current: document, previous: null, issued: document.number });
  emit(ctx, { kind: "config-adopted", number: document.number, member });
}

/** The field of the reply. A document is sent until a poll names its order, and only by an instance that can still write. */
export function configOrder(ctx: StepContext, poll: Poll): { config: ConfigOrder } | undefined {
  if (!ctx.durable.config && !poll.config) return undefined;
  if (poll.protocol < KNOWS_CONFIG || !poll.server || isRestoring(ctx)) return undefined;
  const order = orderOfStep(ctx, poll.host) ?? orderAtRest(ctx, poll);
  if (!order) return undefined;
  if (poll.config?.run?.id === order.id) return { config: { id: order.id, action: order.action } };
  ctx.confirm = true;
  return { config: order };
}

function orderOfStep(state: ClusterState, name: MemberName): ConfigOrder | null {
  const { change } = configOf(state);
  if (!change) return null;
  const { step, document, waiting } = change;
  if (step.kind === "trying") return waiting.includes(name) ? { id: idOf(change), action: "try", document } : null;
  const isOrdered = (step.kind === "applying" || step.kind === "verifying") && step.member === name;
  return isOrdered ? { id: idOf(change), action: "apply", document: wantedBy(state, name) } : null;
}

/** For a member that was away, has joined or was rebuilt, and for all when a change has failed. Spec: CONFIG-5 */
function orderAtRest(state: ClusterState, { host, server }: Poll): ConfigOrder | null {
  const [held, document, primary] = [reportOf(state, host), wantedBy(state, host), livingPrimary(state)];
  if (isBehindPrimary(state)) return host === primary ? { id: "tell", action: "tell" } : null;
  // Only the primary can say whether an unknown document is newer, or was given up.
  const isPrimaryKnown = primary !== null && state.live.hosts[primary] !== undefined;
  if (held.number > configOf(state).issued && !isPrimaryKnown) return null;
  if (server?.isDamaged || copyInto(state, host) || state.durable.phase.kind === "founding") return null;
  const prefix = `v${document.number}.${document.wallMs}.`;
  if (held.run?.id.startsWith(prefix) && !held.run.outcome) return { id: held.run.id, action: "apply", document };
  if (isSameVersion(held, document)) return null;
  const id = `${prefix}${Math.floor(state.live.at / RETRY_EVERY_MS)}`;
  return { id, action: "apply", document };
}
