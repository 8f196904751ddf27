/**
 * Decides when a failed switch is fully undone. A poll says nothing about a command that was still on its way, nor
 * about what has happened to the server since. So the undo waits for the results of all commands that were sent, and
 * for a newer probe.
 */
import { isMemberStream } from "../../../domain/host-replacement.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isOnline, activePrimary } from "../members/datasources.ts";
import type { SwitchFailure } from "../state/events.ts";
import { parseNonceCounter } from "../identity/duplicate-agents.ts";
import type { ClusterState, SwitchPlan } from "../state/state.ts";

/** If the agent's own test commit has waited this long, it hangs. A busy disk alone does not take that long. */
export const HANGING_COMMIT_MS = 1_000;

/**
 * Whether the primary may be blocking sessions: it reports the block, or it was sent `shut` and has not confirmed a
 * `reopen` since. A command that is still on its way counts, or clients would be let in just before the block begins.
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

/**
 * Whether the primary may still be waiting for transactions, or terminating them, for a switch. A `reopen` ends that.
 * Spec: CANCEL-1
 */
export function mayBePreparing({ durable, live }: ClusterState, primary: MemberName): boolean {
  const command = durable.commands[primary];
  const poll = live.hosts[primary]?.poll;
  if (command?.kind !== "prepare" || command.epoch !== durable.epoch || (poll && poll.server?.phase !== "open"))
    return false;
  return !poll?.results.some(({ id, outcome }) => id === command.id && outcome !== "accepted");
}

/** Whether the primary may still do anything for this switch. */
export function mayBeBusyWithSwitch(state: ClusterState, plan: SwitchPlan): boolean {
  return mayBeBlocked(state, plan) || mayBePreparing(state, plan.primary);
}

/**
 * Whether a member's report comes from a probe that began after the plan's present step did. An earlier probe may show
 * a state that no longer holds. Spec: SWITCH-9
 */
export function wasProbedInStep({ live }: ClusterState, name: MemberName): boolean {
  const poll = live.hosts[name]?.poll;
  const counter = parseNonceCounter(live, poll?.server?.lookedAfter ?? null);
  return counter !== null && counter > live.stepNonce;
}

/**
 * Returns the primary if its last report shows that clients can connect and commit, and otherwise null. Operators are
 * told that a primary still serves only if that was observed. It must be open, writable and accepting connections, no
 * commit may hang, and enough of the replicas that its commits wait for must be ONLINE. Spec: SWITCH-9
 */
export function servingPrimary(state: ClusterState, { target }: SwitchPlan, code: SwitchFailure): MemberName | null {
  const primary = activePrimary(state);
  const server = primary === null ? null : state.live.hosts[primary]?.poll.server;
  if (server?.phase !== "open" || server.report.state !== "running" || !server.report.writable) return null;
  const { troubles, commitWaitMs, acceptWaitMs = 0 } = server.health;
  if (acceptWaitMs > 0 || (commitWaitMs ?? 0) >= HANGING_COMMIT_MS) return null;
  if (troubles.some((problem) => problem.code === "server-stopping")) return null;
  const { k = 0, members: streams = [] } = server.sync ?? {};
  const members = Object.keys(state.durable.members).filter((name) =>
    streams.some((each) => isMemberStream(each, name)),
  );
  const remaining = members.filter((name) => isOnline(state, name) && (name !== target || code !== "target-lost"));
  return remaining.length >= k ? primary : null;
}
