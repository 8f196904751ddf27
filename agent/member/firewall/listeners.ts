/** Finds the sockets that a server listens on by reading /proc, so that no engine's settings need to be known. */
import { readFileSync } from "node:fs";
import { readIfExists } from "#shared/io/read-file.ts";
import { isServerPid, readParentPid, serverProcesses } from "../../os/processes.ts";
import { readSocketInodes } from "../../os/sockets.ts";

const LISTENING = "0A";
/** The flag of a Unix socket that accepts connections. */
const ACCEPTS = "00010000";

/** A server opens its ports one after the other, so a new server's ports are read again after this time. */
const SETTLE_MS = 2_000;
/**
 * How long the ports of a running server are cached. They rarely change: only a plugin that is installed at run time
 * opens another. Reading the kernel's socket tables takes some 10 ms.
 */
const REREAD_MS = 600_000;
/** How often the agent checks that the server is still the same process. */
const WATCH_MS = 10_000;

/** All listening TCP sockets of this network namespace. Throws if they cannot be read. */
export function tcpListeners(): { port: number; inode: string }[] {
  const lines = readTcpTables().flatMap((text) => text.split("\n"));
  return lines.flatMap((line) => {
    const [, local = "", , state, , , , , , inode] = line.trim().split(/\s+/);
    const port = Number.parseInt(local.slice(local.indexOf(":") + 1), 16);
    return state === LISTENING && inode !== undefined ? [{ port, inode }] : [];
  });
}

/**
 * The server's top-level processes, which are the only ones that listen. Backends are left out, because reading the
 * descriptors of a thousand of them would block the agent for seconds.
 */
function mainProcesses(dataDirectory: string): number[] {
  const pids = new Set(serverProcesses(dataDirectory));
  return [...pids].filter((pid) => !pids.has(readParentPid(pid) ?? 0));
}

/** The Unix sockets on which a server listens. Abstract ones begin with `@`. Throws if they cannot be read. */
export function unixListeners(dataDirectory: string): string[] {
  const own = mainProcesses(dataDirectory).map(readSocketInodes);
  return readFileSync("/proc/self/net/unix", "utf8")
    .split("\n")
    .flatMap((line) => {
      const [, , , flags, , , inode = "", ...path] = line.trim().split(/ +/);
      return flags === ACCEPTS && own.some((sockets) => sockets.has(inode)) ? [path.join(" ")] : [];
    });
}

/** The TCP ports of a server other than its configured one, such as `extra_port` or `admin_port`. Spec: KERNEL-1 */
export class OtherPorts {
  readonly #port: number;
  readonly #dataDirectory: string;
  #ports: readonly number[] = [];
  /** The process that listened on the configured port, and until when `#ports` is cached for it. */
  #cache: { pid: number; untilMs: number; isSettled: boolean } | null = null;

  constructor(port: number, dataDirectory: string) {
    this.#port = port;
    this.#dataDirectory = dataDirectory;
  }

  /** The ports of the running server, or of the last one that ran. Throws if those of a new server cannot be read. */
  current(): readonly number[] {
    const known = this.#cache !== null && isServerPid(this.#cache.pid, this.#dataDirectory) ? this.#cache : null;
    if (known !== null && performance.now() < known.untilMs) return this.#ports;
    try {
      this.#readPorts(known !== null);
    } catch (error) {
      if (known === null) throw error;
    }
    return this.#ports;
  }

  /** Keeps the cache warm, so that a promotion need not read the kernel's tables. */
  watch(): void {
    try {
      this.current();
    } catch {
      // The error is reported when the server is opened and the ports are needed.
    }
    setTimeout(() => this.watch(), this.#cache?.isSettled ? WATCH_MS : SETTLE_MS).unref();
  }

  #readPorts(isSettled: boolean): void {
    const pids = mainProcesses(this.#dataDirectory);
    const listeners = pids.length === 0 ? [] : tcpListeners();
    const held = pids.flatMap((pid) => {
      const sockets = readSocketInodes(pid);
      return listeners.filter(({ inode }) => sockets.has(inode)).map(({ port }) => ({ pid, port }));
    });
    const pid = held.find(({ port }) => port === this.#port)?.pid;
    const untilMs = performance.now() + (isSettled ? REREAD_MS : SETTLE_MS);
    this.#cache = pid === undefined ? null : { pid, untilMs, isSettled };
    if (held.length === 0) return;
    const ports = new Set(held.map(({ port }) => port).filter((port) => port !== this.#port));
    this.#ports = [...ports].toSorted((a, b) => a - b);
  }
}

const TIME_WAIT = "06";

/**
 * Counts the port's orphaned sockets: those that belong to no process and still have unsent bytes. Throws if that
 * cannot be determined. Spec: KERNEL-2
 */
export function countOrphans(port: number): number {
  return readTcpTables().reduce((sum, text) => sum + countOrphansInTable(text, port), 0);
}

/** The kernel's tables of all TCP sockets in this network namespace. */
export function readTcpTables(): string[] {
  return ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(readTable);
}

/** Counts the port's orphaned sockets in the text of one TCP table. */
export function countOrphansInTable(text: string, port: number): number {
  const suffix = `:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  return text.split("\n").filter((line) => {
    const [, local = "", , state, queues = "", , , , , inode] = line.trim().split(/\s+/);
    return local.endsWith(suffix) && state !== TIME_WAIT && inode === "0" && !queues.startsWith("00000000:");
  }).length;
}

/** Reads one of the kernel's socket tables in /proc. Spec: KERNEL-3 */
function readTable(file: string): string {
  // A kernel without IPv6 has no tcp6 table. Any other read error must throw, because the table may list unsent bytes.
  return readIfExists(file, "ascii") ?? "";
}
