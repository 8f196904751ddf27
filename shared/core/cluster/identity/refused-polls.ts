/**
 * Agents that are refused: a copied machine, one that has lost its state, one beside the wrong server. Operators see
 * them for as long as they continue polling. They decide nothing, except which system `datasource M upgraded` accepts.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import type { EngineName } from "../../../domain/position.ts";
import { hasDuplicateAgent } from "./duplicate-agents.ts";
import { engineNeeded } from "./other-engine.ts";
import type { ClusterState, LiveState, RequestRefusal, RefusedAgent } from "../state.ts";

/** A refused agent polls again every second. After this many missed polls it has stopped. */
const POLLS_MISSED = 3;

/** Notes that a host's poll was refused. Unknown hosts and polls that were merely late leave no trace. */
export function noteRefused(state: ClusterState, poll: Poll, code: RequestRefusal["code"], at: number): ClusterState {
  const { host, startCount, server } = poll;
  if (code === "stale-poll" || !Object.hasOwn(state.durable.identities, host)) return state;
  const needed = engineNeeded(state, poll);
  // No `datasource M upgraded` makes a dataservice one of the other engine.
  const systemId = needed === null ? (server?.systemId ?? null) : null;
  const refusal = { code, at, startCount, systemId, server, ...(needed !== null && { needed }) };
  const refused = { ...state.live.refused, [host]: refusal };
  return { ...state, live: { ...state.live, refused } };
}

/** The hosts for which an agent is being refused at this moment. */
export function refusedNow({
  durable,
  live,
}: ClusterState): (Pick<RefusedAgent, "code" | "systemId"> & { host: HostName; needed: EngineName | null })[] {
  const { pollMs, pollTimeoutMs } = durable.settings;
  return Object.entries(live.refused)
    .filter(([, { at }]) => live.at - at <= POLLS_MISSED * (pollMs + pollTimeoutMs))
    .filter(([host, refusal]) => !isSettled({ durable, live }, host, refusal))
    .map(([host, { code, systemId, needed }]) => ({ host, code, systemId, needed: needed ?? null }));
}

/** Whether an operator has settled the refusal since, or the same start has been admitted. */
function isSettled(
  { durable, live }: Pick<ClusterState, "durable" | "live">,
  host: HostName,
  { code, at, startCount }: LiveState["refused"][string],
): boolean {
  if (code === "forked-identity") return !hasDuplicateAgent({ durable }, host);
  // With these two codes the refused agent may have the same start count as the member's.
  if (code === "second-agent" || code === "wrong-incarnation") return false;
  const heard = live.hosts[host];
  return heard !== undefined && heard.handledAt > at && heard.poll.startCount === startCount;
}
