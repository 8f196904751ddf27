/** Lists the sockets of a process, and checks whether anything listens on a Unix socket. */
import { readdirSync, readlinkSync, readFileSync } from "node:fs";
import { connect } from "node:net";
import { isGone } from "./processes.ts";

/**
 * Returns the inodes of a process's sockets, as the kernel's tables list them. Throws if this account may not read
 * them.
 */
export function readSocketInodes(pid: number): Set<string> {
  const directory = `/proc/${pid}/fd`;
  const files = unlessGone(() => readdirSync(directory), []);
  const links = files.map((file) => unlessGone(() => readlinkSync(`${directory}/${file}`), ""));
  return new Set(links.flatMap((link) => /^socket:\[(\d+)\]$/.exec(link)?.[1] ?? []));
}

/** A process can exit or close files while it is being inspected. */
function unlessGone<T>(read: () => T, otherwise: T): T {
  try {
    return read();
  } catch (error) {
    if (isGone(error)) return otherwise;
    throw error;
  }
}

/** Returns the Unix sockets on which a process listens, as far as the kernel shows them. */
export function listListeningSockets(pid: number): string[] {
  try {
    const table = readFileSync(`/proc/${pid}/net/unix`, "utf8");
    const listening = [...table.matchAll(/^\S+ \S+ \S+ 00010000 \S+ \S+ +(\d+) (\/.+)$/gm)];
    const own = readSocketInodes(pid);
    return listening.flatMap(([, inode = "", path = ""]) => (own.has(inode) ? [path] : []));
  } catch {
    // The process has exited, or this account may not inspect it.
    return [];
  }
}

const TIMEOUT_MS = 100;

/** Returns false if only the socket's file exists, as after a server was killed. A full backlog counts as listening. */
export function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path);
    const finish = (result: boolean): void => {
      socket.destroy();
      resolve(result);
    };
    socket.setTimeout(TIMEOUT_MS, () => finish(true));
    socket.once("connect", () => finish(true));
    socket.once("error", ({ code }: NodeJS.ErrnoException) => finish(code === "EAGAIN"));
  });
}
