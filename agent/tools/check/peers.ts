/**
 * Checks that this host reaches the other members' agents, and that their clocks agree with its own. The check sends an
 * unsigned request. The other agent refuses it, but the response shows that it is reachable, and has a `Date` header.
 */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { AGENT_DOWN_CODES } from "#shared/domain/host-check.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { classifyFailure, describeFailure, UNREACHABLE } from "../../member/coordinator/failures.ts";
import {
  withSubject,
  evaluateRequirements,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
  type EngineCheck,
} from "../../engine/requirements.ts";
import { type ClockReadings, checkClock } from "./clock.ts";
import { withDnsHint } from "../../engine/reach.ts";
import { connectTo } from "../../member/peer/connect.ts";
import type { PeerTarget } from "../../member/peer/signed-request.ts";
import { listOtherAgents } from "../../member/peer/announce.ts";

const TIMEOUT_MS = 2_000;

interface PeerProbe {
  member: string;
  answer: CheckFinding;
  clocks?: ClockReadings;
}

export const PEERS: Requirement<PeerProbe[]>[] = [
  {
    code: "agent-answers",
    line: "agent of *",
    must: "this host reaches each other member's agent",
    warningSameAs: AGENT_DOWN_CODES,
    evaluate: (peers) => peers.map(({ member, answer }) => withSubject(member, answer)),
  },
  {
    code: "clock-differs",
    line: "clock against *",
    must: "this host's clock agrees with each other member's within 2 s",
    evaluate: (peers) => peers.flatMap(({ member, clocks }) => (clocks ? withSubject(member, checkClock(clocks)) : [])),
  },
];

/** Checks the agent of every other member in `view`. Never rejects. */
export async function checkPeers(view: HostView | null): Promise<EngineCheck[]> {
  return evaluateRequirements(PEERS, await Promise.all((view ? listOtherAgents(view) : []).map(probePeer)));
}

async function probePeer(peer: PeerTarget): Promise<PeerProbe> {
  const {
    to: member,
    endpoint: { host, port },
  } = peer;
  const address = hostAndPort(host, port);
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  try {
    const socket = await connectTo(peer, { signal });
    const sentMs = Date.now();
    const request = get({ createConnection: () => socket, headers: { "user-agent": USER_AGENT.agent }, signal }).on(
      "error",
      () => {},
    );
    const [{ headers }] = (await once(request, "response").finally(() => socket.destroy())) as [IncomingMessage];
    const clocks = { theirsMs: Date.parse(headers.date ?? ""), sentMs, receivedMs: Date.now() };
    return { member, answer: passing(`answers at ${address}`), clocks };
  } catch (error) {
    const inner = (error as Error | null)?.cause ?? error;
    const { means } = UNREACHABLE[classifyFailure(inner)];
    const explanation = classifyFailure(inner) === "timeout" ? `no answer within ${TIMEOUT_MS / 1_000} s` : means;
    const found = `${address}: ${explanation} (${describeFailure(inner)}): while the coordinator is away, a primary needs the others' promises`;
    const remedy = `if that agent runs, let this host through to port ${port} of ${member}; a fixed one is set by [peer] port`;
    const answer = warning(found, classifyFailure(inner) === "refused" ? remedy : withDnsHint(host, remedy));
    return { member, answer: { ...answer, ...(classifyFailure(inner) === "timeout" && { hasTimedOut: true }) } };
  }
}
