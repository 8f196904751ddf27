/** Chooses the server of this host that is meant. */
import { SetupError } from "./changes.ts";
import type { Host } from "./host.ts";
import type { LocalServer } from "./server.ts";
import { serverAt } from "./software.ts";
import type { SetupWords } from "./words.ts";

/**
 * The server that was named, else the one that this host's agent already has, else the only one that runs, or the only
 * one. Null for a host that gets only a connector.
 */
export function chooseServer(
  host: Host,
  servers: LocalServer[],
  words: Pick<SetupWords, "cluster" | "dataDirectory" | "isWithoutServer" | "connectorPort" | "engine">,
  configured: string | null,
): LocalServer | null {
  const { cluster, dataDirectory = configured } = words;
  if (words.isWithoutServer === true) return null;
  if (cluster !== undefined) {
    const name = cluster.replace(/^([\d.]+)-/, "$1/");
    return servers.find((server) => server.name === name) ?? refuse(servers, `--cluster ${cluster}`);
  }
  if (dataDirectory !== null) {
    const at = { directory: dataDirectory, engine: words.engine };
    return serverAt(host, servers, at) ?? refuse(servers, dataDirectory);
  }
  // A server that an upgrade left behind is usually down.
  const running = servers.filter(({ mainProcess }) => mainProcess !== null);
  const [only, ...more] = running.length > 0 ? running : servers;
  if (only && more.length === 0) return only;
  if (only) {
    throw new SetupError(["there are several database servers on this host: say which", ...servers.map(choice)]);
  }
  if (words.connectorPort !== undefined) return null;
  throw new SetupError([
    "no database server is to be seen on this host: name it with --data-directory, or give --connector-port for a host with applications only",
  ]);
}

function refuse(servers: LocalServer[], typed: string): never {
  throw new SetupError([`${typed}: there is no such database server on this host`, ...servers.map(choice)]);
}

function choice({ name, dataDirectory, mainProcess }: LocalServer): string {
  const option = name === dataDirectory ? `--data-directory ${name}` : `--cluster ${name}`;
  return `  ${option}  (${mainProcess === null ? "down" : "running"}, ${dataDirectory})`;
}
