/**
 * The end of a switch that has failed. A poll says nothing about a command that was still on its way, nor about what has
 * happened to its server since. So the undoing waits for the answers to all that was sent, and for a newer probe.
 */
import { isStreamOf } from "../../../domain/successor.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isOnline, livingPrimary } from "../datasources.ts";
import type { SwitchFailure } from "../events.ts";
import { counterOf } from "../identity/duplicate-agents.ts";
import type { ClusterState, SwitchPlan } from "../state.ts";

/** A commit of the agent's own that has waited for so long does not just meet a busy disk. */
export const HANGING_COMMIT_MS = 1_000;

/**
 * Whether the primary may block sessions: it says so, or it was told to and has not confirmed a `reopen` since.
 * Spec: SWITCH-9
 */
export function mayBeBlocked({ durable, live }: ClusterState, { primary, op }: SwitchPlan): boolean {
  const poll = live.hosts[primary]?.poll;
  if (poll?.server?.door === "shut") return true;
  if (poll && poll.server?.phase !== "open") return false;
  const command = durable.commands[primary];
  if (!command || command.op < op || command.epoch !== durable.epoch) return false;
  if (command.kind === "shut") return true;
  return command.kind === "reopen" && !poll?.results.some(({ id, outcome }) => id === command.id && outcome === "done");
}

/** Whether the primary may still wait for transactions, or terminate them, for a switch. A `reopen` ends that. Spec: CANCEL-1 */
export function mayBePreparing({ durable, live }: ClusterState, primary: MemberName): boolean {
  const command = durable.commands[primary];
  const poll = live.hosts[primary]?.poll;
  if (command?.kind !== "prepare" || command.epoch !== durable.epoch || (poll && poll.server?.phase !== "open"))
    return false;
  return !poll?.results.some(({ id, outcome }) => id === command.id && outcome !== "accepted");
}

/** Whether the primary may still do anything for this switch. */
export function mayBeAtWork(state: ClusterState, plan: SwitchPlan): boolean {
  return mayBeBlocked(state, plan) || mayBePreparing(state, plan.primary);
}

/** Whether a member's report rests on a probe that began after the plan's present step. Spec: SWITCH-9 */
export function wasProbedInStep({ live }: ClusterState, name: MemberName): boolean {
  const poll = live.hosts[name]?.poll;
  // Agents of protocol version 1 do not say when they have probed.
  const counter = counterOf(live, poll?.protocol === 1 ? poll.nonce : (poll?.server?.lookedAfter ?? null));
  return counter !== null && counter > live.stepNonce;
}

/** The member whose last report says that clients can connect and commit; null if there is none. Spec: SWITCH-9 */
export function servingPrimary(state: ClusterState, { target }: SwitchPlan, code: SwitchFailure): MemberName | null {
  const primary = livingPrimary(state);
  const server = primary === null ? null : state.live.hosts[primary]?.poll.server;
  if (server?.phase !== "open" || server.report.state !== "running" || !server.report.writable) return null;
  const { troubles, commitWaitMs, acceptWaitMs = 0 } = server.health;
  if (acceptWaitMs > 0 || (commitWaitMs ?? 0) >= HANGING_COMMIT_MS) return null;
  if (troubles.some((trouble) => trouble.code === "server-stopping")) return null;
  const { k = 0, members: streams = [] } = server.sync ?? {};
  const members = Object.keys(state.durable.members).filter((name) => streams.some((each) => isStreamOf(each, name)));
  const left = members.filter((name) => isOnline(state, name) && (name !== target || code !== "target-lost"));
  return left.length >= k ? primary : null;
}
