/** Finds other programs that listen on the server's port, at another address: the firewall closes the port for them too. */
import { serverProcesses } from "../engine/host/processes.ts";
import { socketsOf } from "../engine/host/sockets.ts";
import { tcpListeners } from "./listeners.ts";

/** False also when this is unclear. */
export function hasNeighbour(port: number, dataDirectory: string): boolean {
  try {
    const listeners = tcpListeners().filter((listener) => listener.port === port);
    if (listeners.length === 0) return false;
    const pids = serverProcesses(dataDirectory);
    return listeners.some(({ inode }) => !pids.some((pid) => socketsOf(pid).has(inode)));
  } catch {
    return false;
  }
}
