/** Each connector process listens on a socket in the state directory, so that a restarted agent can find it. */
import { once } from "node:events";
import { existsSync, readdirSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import { connectPrivateSocket } from "../os/private-socket.ts";

export const CONNECTOR_SOCKET = /^connector\.([1-9]\d*)\.sock$/;

export function connectorSocketName(pid: number): string {
  return `connector.${pid}.sock`;
}

/** The pids of all connector sockets, including those left by processes that have exited. */
export function listConnectorPids(stateDirectory: string): number[] {
  const names = existsSync(stateDirectory) ? readdirSync(stateDirectory) : [];
  return names.flatMap((name) => Number(CONNECTOR_SOCKET.exec(name)?.[1]) || []);
}

/**
 * Connects to a connector process. Returns null if the process has exited, and then removes its socket. A connection
 * does not prove that the process works, because the kernel also accepts it for one that hangs.
 */
export async function dialConnector(stateDirectory: string, pid: number): Promise<Socket | null> {
  const name = connectorSocketName(pid);
  const socket = connectPrivateSocket(stateDirectory, name);
  try {
    await once(socket, "connect");
    return socket.on("error", () => {});
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ECONNREFUSED") rmSync(join(stateDirectory, name), { force: true });
    return null;
  }
}

export async function listRunningConnectors(stateDirectory: string): Promise<number[]> {
  const running: number[] = [];
  for (const pid of listConnectorPids(stateDirectory))
    if ((await dialConnector(stateDirectory, pid))?.destroy()) running.push(pid);
  return running;
}
