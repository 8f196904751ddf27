/** Which sockets a process has. */
import { readdirSync, readlinkSync } from "node:fs";
import { isGone } from "./processes.ts";

/** The inodes of a process's sockets, as the kernel's tables name them. Throws if they may not be read. */
export function socketsOf(pid: number): Set<string> {
  const directory = `/proc/${pid}/fd`;
  const files = unlessGone(() => readdirSync(directory), []);
  const links = files.map((file) => unlessGone(() => readlinkSync(`${directory}/${file}`), ""));
  return new Set(links.flatMap((link) => /^socket:\[(\d+)\]$/.exec(link)?.[1] ?? []));
}

/** Processes end and close files while they are looked at. */
function unlessGone<T>(read: () => T, otherwise: T): T {
  try {
    return read();
  } catch (error) {
    if (isGone(error)) return otherwise;
    throw error;
  }
}
