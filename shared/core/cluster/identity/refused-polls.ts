/**
 * Remembers agents whose polls are refused: a copied machine, an agent that has lost its state, or one beside the wrong
 * server. Operators see them for as long as they keep polling. No decision uses these records, except which system
 * identifier `datasource M upgraded` accepts.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import type { EngineName } from "../../../domain/position.ts";
import { hasDuplicateAgent } from "./duplicate-agents.ts";
import { engineNeeded } from "./other-engine.ts";
import type { ClusterState, LiveState, RequestRefusal, RefusedAgent } from "../state/state.ts";

/** A refused agent polls again every second. After this many missed polls it counts as stopped. */
const MAX_MISSED_POLLS = 3;

/** Records that a host's poll was refused. Unknown hosts and polls that were merely late are not recorded. */
export function recordRefusedPoll(
  state: ClusterState,
  poll: Poll,
  code: RequestRefusal["code"],
  at: number,
): ClusterState {
  const { host, startCount, server } = poll;
  if (code === "stale-poll" || !Object.hasOwn(state.durable.identities, host)) return state;
  const needed = engineNeeded(state, poll);
  // The system identifier of another engine is not recorded, so that `datasource M upgraded` cannot accept it.
  const systemId = needed === null ? (server?.systemId ?? null) : null;
  // A reboot or a late packet also makes one process report after another. Two agents run only if they take turns.
  const known = state.live.refused[host];
  const isRepeated = known?.code === code && known.startCount === startCount;
  const hasRival = isRepeated && (known.hasRival || isAdmittedSince(state, host, known.at));
  const refusal = { code, at, startCount, systemId, server, hasRival, ...(needed !== null && { needed }) };
  const refused = { ...state.live.refused, [host]: refusal };
  return { ...state, live: { ...state.live, refused } };
}

interface ListedRefusal extends Pick<RefusedAgent, "systemId"> {
  host: HostName;
  code: RefusedAgent["code"] | "agent-restarted";
  needed: EngineName | null;
}

function isAdmittedSince({ live }: Pick<ClusterState, "live">, host: HostName, at: number): boolean {
  return (live.hosts[host]?.handledAt ?? -Infinity) > at;
}

/** The hosts for which an agent is being refused at this moment. */
export function listRefusedAgents({ durable, live }: ClusterState): ListedRefusal[] {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return Object.entries(live.refused)
    .filter(([, { at }]) => live.at - at <= MAX_MISSED_POLLS * (pollMs + pollTimeoutMs))
    .filter(([host, refusal]) => !isResolved({ durable, live }, host, refusal))
    .map(([host, { code, systemId, needed = null, hasRival }]) => ({
      host,
      code: code === "second-agent" && !hasRival ? "agent-restarted" : code,
      systemId,
      needed,
    }));
}

/** Whether an operator has resolved the refusal, or the same agent process has been admitted since. */
function isResolved(
  { durable, live }: Pick<ClusterState, "durable" | "live">,
  host: HostName,
  { code, at, startCount, hasRival }: LiveState["refused"][string],
): boolean {
  if (code === "forked-identity") return !hasDuplicateAgent({ durable }, host);
  if (code === "second-agent" && !hasRival) return isAdmittedSince({ live }, host, at);
  // With these two codes the refused agent may have the same start count as the member's agent, so an admitted poll
  // proves nothing.
  if (code === "second-agent" || code === "wrong-incarnation") return false;
  const admitted = live.hosts[host];
  return admitted !== undefined && admitted.handledAt > at && admitted.poll.startCount === startCount;
}
