/** The guardian's socket. */
import type { Server, Socket } from "node:net";
import { connectIn, listenIn } from "../os/private-socket.ts";

const NAME = "guardian.sock";

/** Connects. The result comes as an event. */
export function connectGuardian(stateDirectory: string): Socket {
  return connectIn(stateDirectory, NAME);
}

/** Listens in place of an earlier guardian. Only the holder of the directory's lock may do that. Spec: GUARD-4 */
export function listenAsGuardian(server: Server, stateDirectory: string): void {
  listenIn(server, stateDirectory, NAME);
}
