/**
 * Tracks the copies that agents make of another member's data. A copy can outlive its operation: when an operator's
 * command preempts an automatic recovery, the primary is lost, or the agent is silent for a while. The copy then
 * continues, because it may have taken hours. It is shown to operators, a recovery of its member waits for it, and
 * `cancel` ends it. Spec: PROVISION-1, CANCEL-1
 */
import { type CopyProgress, parseCopyProgress } from "../../../domain/copy-progress.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterState } from "../state/state.ts";

export interface RunningCopy {
  /** The member that is copied. */
  source: MemberName;
  /** Null if the agent has not reported it. */
  progress: CopyProgress | null;
}

/** The copy that a member's agent is making, whichever operation has asked for it; null if there is none. */
export function findRunningCopy({ durable, live }: ClusterState, name: MemberName): RunningCopy | null {
  const command = durable.commands[name];
  if (command?.kind !== "rebuild" && command?.kind !== "provision") return null;
  const result = live.hosts[name]?.poll.results.find(({ id }) => id === command.id);
  if (result?.outcome !== "accepted") return null;
  return { source: command.upstream.member, progress: parseCopyProgress(result.value) };
}

/** A member that is still copying data although no operation waits for that copy; null if there is none. */
export function unattendedCopy(state: ClusterState): MemberName | null {
  const { members, plan } = state.durable;
  const others = Object.keys(members).filter((name) => plan?.kind !== "recover" || plan.member !== name);
  return others.find((name) => findRunningCopy(state, name) !== null) ?? null;
}
