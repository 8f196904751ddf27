/**
 * Unix sockets in the state directory, which only the agent's account can enter. Abstract socket names are not used,
 * because every account on the host could then connect and extend the lease.
 */
import { rmSync } from "node:fs";
import { connect, type Server, type Socket } from "node:net";
import { join } from "node:path";
import { openFile } from "#shared/io/write-file.ts";

/** Starts to connect. The socket reports the result as an event. */
export function connectPrivateSocket(directory: string, name: string): Socket {
  return withShortPath(directory, name, (path) => connect({ path }));
}

/**
 * Replaces the socket of an earlier process, and listens. The caller must hold a lock that keeps other listeners out.
 */
export function listenOnPrivateSocket(server: Server, directory: string, name: string): void {
  rmSync(join(directory, name), { force: true });
  withShortPath(directory, name, (path) => server.listen({ path }));
}

/**
 * A socket's path is limited to 107 bytes, which is too short for some directories. So the directory is addressed by a
 * file descriptor.
 */
function withShortPath<T>(directory: string, name: string, use: (path: string) => T): T {
  using descriptor = openFile(directory, "r");
  return use(`/proc/self/fd/${descriptor.fd}/${name}`);
}
