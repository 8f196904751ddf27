/**
 * Refuses an agent that is configured for another database engine than its dataservice, such as PostgreSQL among
 * MariaDB servers. Its positions cannot be compared with those of the other members.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { type EngineName } from "../../../domain/position.ts";
import type { ClusterState, RequestRefusal } from "../state/state.ts";
import { ENGINES } from "../../../domain/engines.ts";

/**
 * Returns the refusal for an agent with the wrong engine, or null. It uses the code `wrong-system`, because agents of
 * every version know that code. Spec: ID-4
 */
export function refuseOtherEngine(state: ClusterState, poll: Poll): RequestRefusal | null {
  const needed = engineNeeded(state, poll);
  if (needed === null || poll.server === null) return null;
  const [actual, expected] = [ENGINES[poll.server.engine].title, ENGINES[needed].title];
  return {
    code: "wrong-system",
    detail: `the agent of '${poll.host}' is configured for ${actual}, and the servers of '${poll.dataservice}' are ${expected}: run \`rex agent remove --apply\` there, then ${describeInstall(needed)}`,
  };
}

/** The instructions for installing an agent beside a server of this engine. */
export function describeInstall(engine: EngineName): string {
  if (engine === "mysql") return "install it as docs/install/mysql.md says";
  return `\`rex agent setup\` with the data directory of a ${ENGINES[engine].title} server`;
}

/** The engine that the host's server should have; null if it has that engine, or if the right engine is not known. */
export function engineNeeded(state: ClusterState, { host, server }: Poll): EngineName | null {
  const { identities, phase } = state.durable;
  const ownId = identities[host]?.systemId ?? null;
  // After the bootstrap, a server with its known system identifier belongs here, whatever the others report.
  const isKnown = phase.kind !== "founding" && ownId !== null && server?.systemId === ownId;
  const needed = server === null || isKnown ? null : findOthersEngine(state, host);
  return needed === server?.engine ? null : needed;
}

/**
 * The engine of the other members; before the bootstrap, that of the designated primary. A server without a system
 * identifier is skipped, because it may not belong to this dataservice.
 */
function findOthersEngine({ durable: { phase, members }, live }: ClusterState, host: HostName): EngineName | null {
  const names = phase.kind === "founding" ? [phase.primary] : Object.keys(members);
  const servers = names.filter((name) => name !== host).map((name) => live.hosts[name]?.poll.server);
  return servers.find((server) => server && server.systemId !== null)?.engine ?? null;
}
