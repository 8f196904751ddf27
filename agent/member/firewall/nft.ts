/** Sends rule changes to the kernel through the `nft` program. Each script is applied atomically. */
import type { Socket } from "node:net";
import type { EngineOutcome } from "../../engine/engine.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { setAwakeTimeout } from "../../os/awake-clock.ts";

/** `nft` is in a directory that an unprivileged account's path usually lacks. */
export const ENVIRONMENT = { PATH: `${process.env["PATH"] ?? ""}:/usr/sbin:/sbin`, LC_ALL: "C" };
/** Only the start of the error output is kept, because the first lines say enough. */
const MAX_ERROR_CHARS = 400;

/**
 * Runs `script`, and returns its output as the value. With `isTrial`, the kernel only checks the script. Never rejects.
 * Fails with `nft-refused`, `nft-missing`, `nft-not-started` (the host is short of file descriptors or memory), or
 * `nft-late`, after which it is unknown whether the script was applied.
 */
export function nft(
  script: string,
  options: { deadlineMs: number; isTrial?: boolean; spare?: SpareNft | null },
): Promise<EngineOutcome> {
  return new Promise((resolve) => {
    let child: ChildProcess;
    try {
      child = options.spare?.take() ?? start(options.isTrial === true ? ["-c", "-f", "-"] : ["-f", "-"]);
    } catch (error) {
      return resolve(notStarted(error));
    }
    let [output, errorOutput] = ["", ""];
    const cancel = setAwakeTimeout(options.deadlineMs, () => {
      child.kill("SIGKILL");
      resolve(timeoutOutcome(options.deadlineMs));
    });
    child.once("error", (error) => {
      cancel();
      resolve(notStarted(error));
    });
    child.once("close", (status) => {
      cancel();
      resolve(status === 0 ? { ok: true, value: output } : refusedOutcome(errorOutput));
    });
    // If the process could not start for lack of file descriptors, it has no streams, and its `error` event follows.
    child.stderr?.setEncoding("utf8").on("data", (text: string) => {
      errorOutput = `${errorOutput}${text}`.slice(0, MAX_ERROR_CHARS);
    });
    child.stdout?.setEncoding("utf8").on("data", (text: string) => {
      output += text;
    });
    child.stdin?.on("error", () => {});
    child.stdin?.end(script);
  });
}

/**
 * An `nft` process that is started in advance and waits for its script. Starting `nft` takes longer than running a
 * script, and clients are waiting for a new primary's firewall. When the agent exits, the process's input closes, and
 * it ends without changing anything. Spec: KERNEL-3
 */
export class SpareNft {
  #child: ChildProcess | null = null;

  /** Starts a process unless one is waiting. Never throws, because without a spare a script only takes longer. */
  prepare(): void {
    if (this.#child) return;
    try {
      const child = start(["-f", "-"]);
      const forget = (): void => {
        if (this.#child === child) this.#child = null;
      };
      child.once("error", forget).once("exit", forget);
      unref(child);
      this.#child = child;
    } catch {
      // The next script reports why no program can be started.
    }
  }

  take(): ChildProcess | null {
    const child = this.#child;
    this.#child = null;
    return child;
  }
}

/** Lets the agent exit while `child` is still running. */
export function unref(child: ChildProcess): void {
  child.unref();
  for (const stream of child.stdio) (stream as Socket | null)?.unref();
}

export function timeoutOutcome(deadlineMs: number): EngineOutcome {
  return { ok: false, code: "nft-late", detail: `nft did not end within ${deadlineMs} ms` };
}

export function refusedOutcome(text: string): EngineOutcome {
  return { ok: false, code: "nft-refused", detail: text.slice(0, MAX_ERROR_CHARS).trim().replaceAll(/\s+/g, " ") };
}

function start(args: string[]): ChildProcess {
  return startProcess({ file: "nft", args, env: ENVIRONMENT }, { cwd: "/", stdio: ["pipe", "pipe", "pipe"] });
}

function notStarted(error: unknown): EngineOutcome {
  const { code, message } = error as NodeJS.ErrnoException;
  return { ok: false, code: code === "ENOENT" ? "nft-missing" : "nft-not-started", detail: message };
}
