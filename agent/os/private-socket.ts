/**
 * Sockets in the state directory, which only the agent's account may enter. (Under an abstract name every account of the host
 * could connect, and prolong the lease.)
 */
import { closeSync, openSync, rmSync } from "node:fs";
import { connect, type Server, type Socket } from "node:net";
import { join } from "node:path";

/** Connects. The result comes as an event. */
export function connectIn(directory: string, name: string): Socket {
  return throughShortPath(directory, name, (path) => connect({ path }));
}

/** Listens in place of an earlier process. The caller must hold a lock that keeps others out. */
export function listenIn(server: Server, directory: string, name: string): void {
  rmSync(join(directory, name), { force: true });
  throughShortPath(directory, name, (path) => server.listen({ path }));
}

/** A socket's path has room for 107 bytes, too few for some directories: they are named by descriptor. */
function throughShortPath<T>(directory: string, name: string, use: (path: string) => T): T {
  const descriptor = openSync(directory, "r");
  try {
    return use(`/proc/self/fd/${descriptor}/${name}`);
  } finally {
    closeSync(descriptor);
  }
}
