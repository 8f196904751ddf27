import { readFileSync } from "node:fs";
import { socketsOf } from "./sockets.ts";

/** The Unix socket on which a process listens; null if the kernel shows none. */
export function listeningSocketOf(pid: number): string | null {
  try {
    const table = readFileSync(`/proc/${pid}/net/unix`, "utf8");
    const listening = [...table.matchAll(/^\S+ \S+ \S+ 00010000 \S+ \S+ +(\d+) (\/.+)$/gm)];
    const own = socketsOf(pid);
    return listening.find(([, inode = ""]) => own.has(inode))?.[2] ?? null;
  } catch {
    // The process has ended, or this account may not examine it.
    return null;
  }
}
