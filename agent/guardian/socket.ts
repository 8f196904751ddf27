/** The Unix socket in the state directory on which the guardian listens. */
import type { Server, Socket } from "node:net";
import { connectPrivateSocket, listenOnPrivateSocket } from "../os/private-socket.ts";

const NAME = "guardian.sock";

/** Starts connecting. Success or failure is emitted as an event of the socket. */
export function connectGuardian(stateDirectory: string): Socket {
  return connectPrivateSocket(stateDirectory, NAME);
}

/**
 * Listens on the socket, replacing that of an earlier guardian. Only the holder of the directory's lock may call this.
 * Spec: GUARD-4
 */
export function listenAsGuardian(server: Server, stateDirectory: string): void {
  listenOnPrivateSocket(server, stateDirectory, NAME);
}
