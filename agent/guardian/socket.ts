/**
 * The guardian's socket. It is in the state directory, which only the agent's account may enter. (Under an abstract
 * name every account of the host could connect, and prolong the lease.)
 */
import { closeSync, openSync, unlinkSync } from "node:fs";
import { connect, type Server, type Socket } from "node:net";
import { join } from "node:path";

const NAME = "guardian.sock";

/** Connects. The result comes as an event. */
export function connectGuardian(stateDirectory: string): Socket {
  return throughShortPath(stateDirectory, (path) => connect({ path }));
}

/** Listens in place of an earlier guardian. Only the holder of the directory's lock may do that. Spec: GUARD-4 */
export function listenAsGuardian(server: Server, stateDirectory: string): void {
  try {
    unlinkSync(join(stateDirectory, NAME));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
  }
  throughShortPath(stateDirectory, (path) => server.listen({ path }));
}

/** A socket's path has room for 107 bytes, too few for some directories: they are named by descriptor. */
function throughShortPath<T>(stateDirectory: string, use: (path: string) => T): T {
  const directory = openSync(stateDirectory, "r");
  try {
    return use(`/proc/self/fd/${directory}/${NAME}`);
  } finally {
    closeSync(directory);
  }
}
