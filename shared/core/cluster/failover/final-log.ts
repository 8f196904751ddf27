/**
 * The end of a dead or demoted primary's log. A replica that has received it has every commit, and can receive no other. So no further look at that
 * replica or any other can change the election.
 */
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions, coversPosition, type Position } from "../../../domain/position.ts";
import { isIntactSince } from "../durability/sync-sets.ts";
import { logTrouble } from "../identity/lost-log.ts";
import { demotedPosition } from "../operations/demotion.ts";
import type { ClusterState, PhaseOf } from "../state.ts";

type Electing = PhaseOf<"collecting">;

/** Spec: FREEZE-4 */
export function hasWholeLog(state: ClusterState, phase: Electing, name: MemberName): boolean {
  const [end, host] = [finalPosition(state, phase), state.live.hosts[name]];
  const server = host?.poll.server;
  if (end === null || !host || !server?.position) return false;
  // A host that died before the primary has last reported a stream.
  const isAlive = server.receiver.state !== "streaming" || host.handledAt >= state.live.phaseAt;
  return isAlive && coversPosition(server.position, end);
}

/** Null unless the agent that saw the primary end has read its log, and nothing suggests that this was once longer. */
function finalPosition(state: ClusterState, { proof, epoch, deposed }: Electing): Position | null {
  const { durable, live } = state;
  const poll = live.hosts[deposed]?.poll;
  const { report, position, tail } = poll?.server ?? {};
  const end = report?.state === "stopped" ? position && tail && { ...position, lsn: tail.lsn } : demotedPosition(state);
  if (proof !== "released" || !end) return null;
  const wasWatched = poll?.releaseCause === "server-died" || poll?.releaseCause === "commanded";
  // The binary log of a member that never opened lacks what was only in its relay log.
  const wasOpen = poll?.ownEpoch === epoch && durable.reigns.some((reign) => reign.epoch === epoch && reign.opened);
  const isExceeded = Object.values(live.hosts).some(
    ({ poll: { server } }) => server?.position && comparePositions(server.position, end) === "covers",
  );
  const isIntact = isIntactSince(durable, { primary: deposed, epoch }) && !logTrouble(state, deposed) && !isExceeded;
  return wasWatched && wasOpen && isIntact ? end : null;
}
