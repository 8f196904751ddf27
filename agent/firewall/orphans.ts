/** Finds a dead server's unsent bytes, in sockets that no process holds. The kernel goes on sending them. */
import { readFileSync } from "node:fs";

const TIME_WAIT = "06";

/**
 * How many sockets of the port belong to no process and still have bytes to send. Throws when that is unknown.
 * Spec: KERNEL-2
 */
export function orphansOf(port: number): number {
  return readTcpTables().reduce((sum, text) => sum + countIn(text, port), 0);
}

/** The kernel's tables of all TCP sockets in this network namespace. */
export function readTcpTables(): string[] {
  return ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(readTable);
}

/** Counts such sockets in the text of one of the kernel's tables. */
export function countIn(text: string, port: number): number {
  const suffix = `:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  return text.split("\n").filter((line) => {
    const [, local = "", , state, queues = "", , , , , inode] = line.trim().split(/\s+/);
    return local.endsWith(suffix) && state !== TIME_WAIT && inode === "0" && !queues.startsWith("00000000:");
  }).length;
}

/** Spec: KERNEL-3 */
function readTable(file: string): string {
  try {
    return readFileSync(file, "ascii");
  } catch (error) {
    // A kernel without IPv6 has no such table. Any other table that cannot be read may list unsent bytes.
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    return "";
  }
}
