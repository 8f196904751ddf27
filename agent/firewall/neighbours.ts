/** Finds other programs that listen on the server's port, at another address: the firewall closes the port for them too. */
import { serverProcesses } from "../engine/host/processes.ts";
import { socketsOf } from "../engine/host/sockets.ts";
import { readTcpTables } from "./orphans.ts";

const LISTENING = "0A";

/** False also when this is unclear. */
export function hasNeighbour(port: number, dataDirectory: string): boolean {
  try {
    const listeners = readTcpTables().flatMap((text) => listenersIn(text, port));
    if (listeners.length === 0) return false;
    const pids = serverProcesses(dataDirectory);
    return listeners.some((socket) => !pids.some((pid) => socketsOf(pid).has(socket)));
  } catch {
    return false;
  }
}

/** The inodes of the sockets that listen on the port. */
function listenersIn(text: string, port: number): string[] {
  const suffix = `:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  return text.split("\n").flatMap((line) => {
    const [, local = "", , state, , , , , , inode] = line.trim().split(/\s+/);
    return local.endsWith(suffix) && state === LISTENING && inode !== undefined ? [inode] : [];
  });
}
