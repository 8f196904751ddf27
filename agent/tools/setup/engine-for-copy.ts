/** Lets setup fill this host's data directory with a copy of the primary, before the agent has ever run. */
import type { Logger } from "pino";
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import type { AgentConfig } from "../../config/config.ts";
import { type CopyRequest, type Engine, UNWATCHED_COPY } from "../../engine/engine.ts";
import { makeEngine } from "../../engine/registry.ts";
import type { PeerTarget } from "../../member/peer/signed-request.ts";
import { fetchCopy } from "../../member/peer/copy.ts";
import { unlockData } from "../../os/lock.ts";

/**
 * Creates an engine whose `provision` can fetch a copy from another member's agent, at the address in the view. The
 * data directory must exist, and may be empty. `close` releases the lock on it, so that the agent can use it. Throws a
 * ConfigError as `makeEngine` does.
 */
export async function engineForCopy(
  config: AgentConfig,
  readView: () => Promise<HostView>,
  log: Logger,
): Promise<Engine> {
  if (!config.server) throw new RangeError(`the configuration of '${config.host}' has no [server]`);
  const engine = await makeEngine(config.server, config.host, log);
  const [provision, close] = [engine.provision.bind(engine), engine.close.bind(engine)];
  engine.provision = (upstream, deadlineMs, copying = UNWATCHED_COPY) => {
    const fetch = async (request: CopyRequest) => fetchCopy(findSourceAgent(upstream, await readView()), request);
    return provision(upstream, deadlineMs, { ...copying, fetchCopy: fetch });
  };
  engine.close = () => close().finally(unlockData);
  return engine;
}

function findSourceAgent({ host, port }: Endpoint, { host: from, members, peerKey: key }: HostView): PeerTarget {
  const source = members.find(({ server }) => server?.host === host && server.port === port);
  if (!source?.agent) throw new Error(`no agent has reported for the server at ${hostAndPort(host, port)}: start it`);
  return { from, to: source.member, endpoint: source.agent, key };
}
