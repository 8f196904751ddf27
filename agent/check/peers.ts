/**
 * Whether this host reaches the other members' agents, and whether their clocks agree with its own. An agent refuses a
 * request without a signature, but its answer still names its time.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import type { EngineCheck } from "../engine/engine.ts";
import { warning, well } from "../engine/check-result.ts";
import { causeOf, detailOf, UNREACHABLE } from "../coordinator/failures.ts";
import { checkClock } from "./clock.ts";
import { hostAndPort } from "#shared/domain/names.ts";

const TIMEOUT_MS = 2_000;

/** Never rejects. */
export async function checkPeers(view: HostView | null): Promise<EngineCheck[]> {
  if (view === null) return [];
  const known = view.members.flatMap(({ member, agent }) => (agent && member !== view.host ? [{ member, agent }] : []));
  return (await Promise.all(known.map(({ member, agent }) => checkPeer(member, agent)))).flat();
}

async function checkPeer(member: string, { host, port }: Endpoint): Promise<EngineCheck[]> {
  const name = `agent of ${member}`;
  const address = hostAndPort(host, port);
  const sentMs = Date.now();
  try {
    const response = await fetch(`http://${address}/`, {
      headers: { "user-agent": USER_AGENT.agent },
      redirect: "manual",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const oursMs = (sentMs + Date.now()) / 2;
    await response.body?.cancel();
    const theirsMs = Date.parse(response.headers.get("date") ?? "");
    return [well(name, `answers at ${address}`), checkClock(member, { theirsMs, oursMs })];
  } catch (error) {
    const inner = (error as Error | null)?.cause ?? error;
    const { means } = UNREACHABLE[causeOf(inner)];
    const what = causeOf(inner) === "timeout" ? `no answer within ${TIMEOUT_MS / 1_000} s` : means;
    return [
      warning(
        name,
        `${address}: ${what} (${detailOf(inner)}): while the coordinator is away, a primary needs the others' promises`,
        `let this host through to port ${port} of ${member}; a fixed one is set by [peer] port`,
      ),
    ];
  }
}
