/**
 * An agent that is configured for PostgreSQL in a dataservice of MariaDB, or the other way round. Nothing that it
 * reports can be compared with what the others report.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { type EngineName } from "../../../domain/position.ts";
import type { ClusterState, RequestRefusal } from "../state.ts";
import { ENGINES } from "../../../domain/engines.ts";

/** Agents of every version know this code. Spec: ID-4 */
export function refuseOtherEngine(state: ClusterState, poll: Poll): RequestRefusal | null {
  const needed = engineNeeded(state, poll);
  if (needed === null || poll.server === null) return null;
  const [own, right] = [ENGINES[poll.server.engine].title, ENGINES[needed].title];
  return {
    code: "wrong-system",
    detail: `the agent of '${poll.host}' is configured for ${own}, and the servers of '${poll.dataservice}' are ${right}: run \`rex agent remove --apply\` there, then ${installing(needed)}`,
  };
}

/** How an agent is installed beside a server of this engine. */
export function installing(engine: EngineName): string {
  if (engine === "mysql") return "install it as docs/install/mysql.md says";
  return `\`rex agent setup\` with the data directory of a ${ENGINES[engine].title} server`;
}

/** The engine that the host's server should be of; null if it is that one, or nothing shows which. */
export function engineNeeded(state: ClusterState, { host, server }: Poll): EngineName | null {
  const { identities, phase } = state.durable;
  const ownId = identities[host]?.systemId ?? null;
  // Once the dataservice is bootstrapped, a server with the identifier that is known for it belongs here, whatever others say.
  const isKnown = phase.kind !== "founding" && ownId !== null && server?.systemId === ownId;
  const needed = server === null || isKnown ? null : engineOfOthers(state, host);
  return needed === server?.engine ? null : needed;
}

/** Until the bootstrap that of the designated primary. A server without an identity may not be of this dataservice. */
function engineOfOthers({ durable: { phase, members }, live }: ClusterState, host: HostName): EngineName | null {
  const names = phase.kind === "founding" ? [phase.primary] : Object.keys(members);
  const servers = names.filter((name) => name !== host).map((name) => live.hosts[name]?.poll.server);
  return servers.find((server) => server && server.systemId !== null)?.engine ?? null;
}
