/**
 * A shortcut for the common crash. If the end of the dead or demoted primary's log is known, a replica that has
 * received it has every commit. No further report of any replica can change the election.
 */
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions, coversPosition, type Position } from "../../../domain/position.ts";
import { isIntactSince } from "../durability/primary-log.ts";
import { findLogProblem } from "../identity/lost-log.ts";
import { demotedPosition } from "../operations/demotion.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";

type Collecting = PhaseOf<"collecting">;

/** Whether this member has received the old primary's log up to its end. Spec: FREEZE-4 */
export function hasCompleteLog(state: ClusterState, phase: Collecting, name: MemberName): boolean {
  const [end, host] = [finalPosition(state, phase), state.live.hosts[name]];
  const server = host?.poll.server;
  if (end === null || !host || !server?.position) return false;
  // A host that died before the primary still shows as streaming. So a streaming replica must have polled since the
  // reign ended. Spec: FREEZE-4
  const isAlive = server.receiver.state !== "streaming" || host.handledAt >= state.live.phaseAt;
  return isAlive && coversPosition(server.position, end);
}

/**
 * Returns the end of the old primary's log, or null if that is not certain. It is certain if the agent saw the server
 * stop and has read its log, and nothing suggests that the log was once longer. Spec: FREEZE-4
 */
function finalPosition(state: ClusterState, { proof, epoch, deposed }: Collecting): Position | null {
  const { durable, live } = state;
  const poll = live.hosts[deposed]?.poll;
  const { report, position, tail } = poll?.server ?? {};
  const end = report?.state === "stopped" ? position && tail && { ...position, lsn: tail.lsn } : demotedPosition(state);
  if (proof !== "released" || !end) return null;
  const wasStopObserved = poll?.releaseCause === "server-died" || poll?.releaseCause === "commanded";
  // If the member never opened, its binary log lacks the transactions that were only in its relay log.
  const wasOpen = poll?.ownEpoch === epoch && durable.reigns.some((reign) => reign.epoch === epoch && reign.opened);
  const isExceeded = Object.values(live.hosts).some(
    ({ poll: { server } }) => server?.position && comparePositions(server.position, end) === "covers",
  );
  const isIntact =
    isIntactSince(durable, { primary: deposed, epoch }) && !findLogProblem(state, deposed) && !isExceeded;
  return wasStopObserved && wasOpen && isIntact ? end : null;
}
