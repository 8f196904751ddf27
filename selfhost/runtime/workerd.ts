/** Runs workerd as a child process that holds the data folder's lock as long as it lives. */
import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setPriority } from "node:os";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { CannotStart } from "./config.ts";

/** flock's exit status if another process holds the lock. */
const LOCK_HELD = 75;
const STOP_TIMEOUT_MS = 5_000;

/** The path of the real binary. The package's own launcher would put another process between flock and workerd. */
export function workerdBinary(): string {
  const cpu = process.arch === "x64" ? "64" : process.arch;
  const name = `@cloudflare/workerd-${process.platform}-${cpu}/bin/workerd`;
  try {
    const fromWorkerd = createRequire(createRequire(import.meta.url).resolve("workerd/package.json"));
    return fromWorkerd.resolve(name);
  } catch {
    throw new CannotStart(
      `${name} is not installed: install the package interrex-coordinator. With npm, install Interrex again on this machine, with optional packages`,
    );
  }
}

/** Whether a process holds the lock. The check changes nothing. */
export function isLocked(lock: string): boolean {
  const { status, error } = spawnSync(
    "flock",
    ["--nonblock", "--conflict-exit-code", String(LOCK_HELD), lock, "true"],
    {
      timeout: 5_000,
    },
  );
  if (error) throw new CannotStart(`flock cannot be run (${error.message}): install util-linux`);
  return status === LOCK_HELD;
}

/** The nice value that agents also give themselves. */
const NICE = -10;

export interface WorkerdProcess {
  child: ChildProcess;
  /** The port that workerd listens on. */
  port: number;
}

/**
 * Starts workerd under the lock, and waits until it listens. With `--no-fork`, flock execs workerd, which inherits the
 * lock. So the lock is released only when workerd exits, whatever happens to this process. Throws `CannotStart`.
 */
export async function serve(
  config: string,
  lock: string,
  options: { secrets: NodeJS.ProcessEnv; deadlineMs: number },
): Promise<WorkerdProcess> {
  const args = ["--no-fork", "--nonblock", "--conflict-exit-code", String(LOCK_HELD), lock];
  const child = spawn("flock", [...args, workerdBinary(), "serve", "--control-fd=3", config], {
    stdio: ["ignore", "inherit", "inherit", "pipe"],
    env: { ...process.env, ...options.secrets },
  });
  raiseProcessPriority(child);
  const deadline = AbortSignal.timeout(options.deadlineMs);
  try {
    return { child, port: await listeningPort(child, deadline) };
  } catch (error) {
    await stop(child);
    if (error instanceof CannotStart) throw error;
    throw new CannotStart(`workerd did not listen within ${options.deadlineMs} ms: its output is above`);
  }
}

/**
 * Raises the coordinator's scheduling priority if the account may, because every member depends on it. With autogroup
 * scheduling, the kernel divides CPU time by session, so the autogroup's nice value is set too.
 */
export function raiseProcessPriority({ pid }: { pid?: number | undefined }): void {
  if (pid === undefined) return;
  try {
    setPriority(pid, NICE);
    writeFileSync(`/proc/${pid}/autogroup`, String(NICE));
  } catch {
    // The account lacks the permission, or the kernel has no autogroups. The normal priority is good enough.
  }
}

/** Stops workerd with SIGTERM, and with SIGKILL if it is still running after `STOP_TIMEOUT_MS`. */
export async function stop(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, "exit");
  child.kill("SIGTERM");
  const force = setTimeout(() => child.kill("SIGKILL"), STOP_TIMEOUT_MS);
  await ended;
  clearTimeout(force);
}

async function listeningPort(child: ChildProcess, deadline: AbortSignal): Promise<number> {
  const control = createInterface({ input: child.stdio[3] as Readable });
  const exited = once(child, "exit", { signal: deadline }).then(([code]) => {
    throw new CannotStart(
      code === LOCK_HELD
        ? "another coordinator took the lock just now"
        : `workerd ended at once (exit ${code}): its output is above`,
    );
  });
  const listening = once(control, "line", { signal: deadline }).then(
    ([line]) => (JSON.parse(String(line)) as { port: number }).port,
  );
  // The promise that loses the race could otherwise reject later, unhandled.
  exited.catch(() => {});
  listening.catch(() => {});
  try {
    return await Promise.race([listening, exited]);
  } finally {
    control.close();
  }
}
