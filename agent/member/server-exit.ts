/**
 * Finds out why the primary's server exited, for the incident report. Nothing waits for the result. Spec: INCIDENT-3
 */
import { subscribe } from "node:diagnostics_channel";
import { open, stat } from "node:fs/promises";
import { constants } from "node:os";
import type { MemberLogEvent } from "#shared/core/member/state.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import type { ServerConfig } from "../config/config.ts";
import { getServerLogFile } from "../engine/options.ts";
import { isAlive, readParentPid, serverProcesses } from "../os/processes.ts";
import { runQuick, SERVER_EXITS } from "../os/programs.ts";
import { pause, repeat } from "../os/wait.ts";
import type { ExitSign } from "#shared/domain/wire/limits.ts";
import type { ServerExit } from "#shared/domain/messages.ts";

/** How often the log's size and the server's pid are sampled. Log lines up to twice this old are examined. */
const SAMPLE_INTERVAL_MS = 5_000;
/** The investigation is delayed so that the failover goes first. */
const DELAY_MS = 500;
const DMESG_TIMEOUT_MS = 2_000;
const MAX_LOG_BYTES = 65_536;

/** Log levels that no ordinary statement can cause. */
const FATAL = String.raw`(?:PANIC|FATAL|\[ERROR\]).{0,300}`;
const LOG_PATTERNS: [ExitSign, RegExp][] = [
  ["no-space", new RegExp(`${FATAL}No space left on device`)],
  ["io-error", new RegExp(`${FATAL}Input/output error`)],
  ["shutdown-request", /LOG: {2}received \w+ shutdown request|: Normal shutdown|Received SHUTDOWN from/],
];
const KILLED_CHILD = /\(PID (\d+)\) was terminated by signal 9\b/g;
const SIGNAL = /(?:\(PID \d+\) was terminated by|(?:mysqld|mariadbd) got) signal (\d+)/;

export class ServerExitWatch {
  report: ServerExit | undefined;
  readonly #server: ServerConfig;
  /** The log's size at the last two samples. */
  #sizes = [0, 0];
  /** The pid of the server's main process at the last two samples. */
  #pids: (number | null)[] = [];
  #exit = { signal: null as string | null, atMs: -Infinity };

  constructor(server: ServerConfig, signal: AbortSignal) {
    this.#server = server;
    subscribe(SERVER_EXITS, (killer) => (this.#exit = { signal: killer as string | null, atMs: performance.now() }));
    void repeat({ everyMs: SAMPLE_INTERVAL_MS, signal }, async (before) => {
      const { size } = await stat(getServerLogFile(server)).catch(() => ({ size: 0 }));
      this.#sizes = [before === 0 ? size : (this.#sizes[1] ?? 0), size];
      this.#pids = [this.#pids[1] ?? null, mainProcess(server.data_directory, this.#pids[1] ?? null)];
    });
  }

  handleEvent(event: MemberLogEvent): void {
    if (event.kind === "fencing" && (event.cause === "server-died" || event.cause === "found-in-recovery"))
      void this.#investigate(event.releases, event.cause === "server-died");
  }

  /**
   * Searches the server's log and the kernel's log for the cause of the exit. `isGone` means that the server exited
   * before the fence, so a signal or shutdown request cannot have come from the fence.
   */
  async #investigate(epoch: number, isGone: boolean): Promise<void> {
    const pids = this.#pids;
    const log = await readFrom(getServerLogFile(this.#server), this.#sizes[0] ?? 0).catch(() => "");
    const logged = parseExitCause(log);
    await pause(DELAY_MS);
    const { stdout } = await runQuick({ file: "dmesg", args: ["--level=err"] }, { timeoutMs: DMESG_TIMEOUT_MS });
    const isKilled = isOomKilled(stdout, { log, pids, programs: ENGINES[this.#server.engine].programs });
    const signs = logged.signs.filter((sign) => isGone || sign !== "shutdown-request");
    const own = isGone && performance.now() - this.#exit.atMs < SAMPLE_INTERVAL_MS ? this.#exit.signal : null;
    this.report = {
      epoch,
      signal: logged.signal ?? (own?.startsWith("SIG") ? own : null),
      signs: isKilled ? ["oom-killer", ...signs] : signs,
    };
  }
}

/**
 * Whether the kernel log shows an OOM kill of the server's main process, or of a child whose death the server logged.
 */
export function isOomKilled(
  kernelLog: string,
  { log, pids, programs }: { log: string; pids: readonly (number | null)[]; programs: readonly string[] },
): boolean {
  const own = new Set([...pids, ...[...log.matchAll(KILLED_CHILD)].map(([, pid]) => Number(pid))]);
  return [...kernelLog.matchAll(/Killed process (\d+) \((.*?)\)/g)].some(
    ([, pid, program = ""]) => own.has(Number(pid)) && programs.includes(program),
  );
}

/**
 * Returns the server's main pid, or null if none is found. The process table is searched only if `known` has exited.
 */
function mainProcess(dataDirectory: string, known: number | null): number | null {
  try {
    if (known !== null && isAlive(known)) return known;
    const pids = serverProcesses(dataDirectory);
    return pids.find((pid) => !pids.includes(readParentPid(pid) ?? 0)) ?? null;
  } catch {
    return null;
  }
}

export function parseExitCause(log: string): Omit<ServerExit, "epoch"> {
  const number = Number(SIGNAL.exec(log)?.[1]);
  const [signal = null] = Object.entries(constants.signals).find(([, each]) => each === number) ?? [];
  return { signal, signs: LOG_PATTERNS.flatMap(([sign, pattern]) => (pattern.test(log) ? sign : [])) };
}

async function readFrom(path: string, from: number): Promise<string> {
  await using file = await open(path, "r");
  const { size } = await file.stat();
  // If the file has shrunk, it was rotated.
  const position = Math.max(size < from ? 0 : from, size - MAX_LOG_BYTES);
  const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(MAX_LOG_BYTES), position });
  return buffer.toString("latin1", 0, bytesRead);
}
