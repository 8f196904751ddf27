/** Hands transactions to the kernel through the `nft` program. Each is carried out whole or not at all. */
import type { Socket } from "node:net";
import type { EngineOutcome } from "../../engine/engine.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { afterAwake } from "../../os/standstill.ts";

/** `nft` is in a directory that an unprivileged account's path usually lacks. */
export const ENVIRONMENT = { PATH: `${process.env["PATH"] ?? ""}:/usr/sbin:/sbin`, LC_ALL: "C" };
/** The first lines of the error output say enough. */
const COMPLAINT_CHARACTERS = 400;

/**
 * Carries `script` out and returns its output as the value. With `isTrial` the kernel only says whether it would accept
 * the script. Never rejects. Fails with `nft-refused`, `nft-missing`, `nft-not-started` (the host is short of open
 * files or memory), or `nft-late`, after which it is unknown whether the script was carried out.
 */
export function nft(
  script: string,
  how: { deadlineMs: number; isTrial?: boolean; spare?: SpareNft | null },
): Promise<EngineOutcome> {
  return new Promise((resolve) => {
    let child: ChildProcess;
    try {
      child = how.spare?.take() ?? start(how.isTrial === true ? ["-c", "-f", "-"] : ["-f", "-"]);
    } catch (error) {
      return resolve(notStarted(error));
    }
    let [answer, complaint] = ["", ""];
    const cancel = afterAwake(how.deadlineMs, () => {
      child.kill("SIGKILL");
      resolve(late(how.deadlineMs));
    });
    child.once("error", (error) => {
      cancel();
      resolve(notStarted(error));
    });
    child.once("close", (status) => {
      cancel();
      resolve(status === 0 ? { ok: true, value: answer } : complaintOf(complaint));
    });
    // If the process could not start for want of open files, it has no streams, and its `error` event follows.
    child.stderr?.setEncoding("utf8").on("data", (text: string) => {
      complaint = `${complaint}${text}`.slice(0, COMPLAINT_CHARACTERS);
    });
    child.stdout?.setEncoding("utf8").on("data", (text: string) => {
      answer += text;
    });
    child.stdin?.on("error", () => {});
    child.stdin?.end(script);
  });
}

/**
 * An `nft` that was started beforehand and waits for its script. Its start takes longer than its work, and clients wait
 * for the firewall of a new primary. It ends with the agent, when its input closes, and changes nothing then.
 */
export class SpareNft {
  #child: ChildProcess | null = null;

  /** Starts one, unless one waits. Never throws: without it a script only takes longer. */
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

/** Lets the agent end while `child` waits. */
export function unref(child: ChildProcess): void {
  child.unref();
  for (const stream of child.stdio) (stream as Socket | null)?.unref();
}

export function late(deadlineMs: number): EngineOutcome {
  return { ok: false, code: "nft-late", detail: `nft did not end within ${deadlineMs} ms` };
}

export function complaintOf(text: string): EngineOutcome {
  return { ok: false, code: "nft-refused", detail: text.slice(0, COMPLAINT_CHARACTERS).trim().replaceAll(/\s+/g, " ") };
}

function start(args: string[]): ChildProcess {
  return startProcess({ file: "nft", args, env: ENVIRONMENT }, { cwd: "/", stdio: ["pipe", "pipe", "pipe"] });
}

function notStarted(error: unknown): EngineOutcome {
  const { code, message } = error as NodeJS.ErrnoException;
  return { ok: false, code: code === "ENOENT" ? "nft-missing" : "nft-not-started", detail: message };
}
