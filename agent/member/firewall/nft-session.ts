/**
 * A long-running `nft -i` process for lease extensions. Starting a process for each extension would cost as much CPU
 * time as everything else that an idle agent does. In interactive mode, `nft` applies each line atomically, and prints
 * nothing on success. Spec: KERNEL-3
 */
import type { EngineOutcome } from "../../engine/engine.ts";
import { refusedOutcome, ENVIRONMENT, timeoutOutcome, nft, unref } from "./nft.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { setAwakeTimeout } from "../../os/awake-clock.ts";

/**
 * `nft` keeps every line in its history, so the process is replaced after this many scripts. If it fails earlier, a new
 * one is still started only at that point.
 */
const MAX_SCRIPTS = 150;
/** Sent after each script. It changes nothing, and its one line of output shows that the script is done. */
const MARKER_COMMAND = "describe meta length\n";
const MARKER_OUTPUT = /^meta expression.*\n/m;

export class NftSession {
  #child: ChildProcess | null = null;
  /**
   * Whether the process responded to the last `MARKER_COMMAND` and printed nothing else. Some builds of `nft` have no
   * interactive mode, or echo their input.
   */
  #isReady = false;
  #scripts = 0;

  /**
   * Runs a script like the function `nft`, but in the long-running process. The script must have one command per line,
   * and no output. Calls must not overlap. While that process is not ready, each script gets a process of its own.
   */
  async run(script: string, deadlineMs: number): Promise<EngineOutcome> {
    const child = this.#isReady ? this.#child : null;
    const line = `${script.trim().replaceAll("\n", "; ")}\n`;
    const outcome = await (child ? this.#send(child, line, deadlineMs) : nft(script, { deadlineMs }));
    if (this.#scripts % MAX_SCRIPTS === 0) this.#start(deadlineMs);
    this.#scripts += 1;
    return outcome;
  }

  /** Ends the process. It also ends with the agent, when its input closes. */
  end(): void {
    this.#kill();
    this.#scripts = 0;
  }

  #start(deadlineMs: number): void {
    this.#kill();
    try {
      // Errors and output keep their order only if they share one stream. Without a home directory, no history file is
      // written.
      const env = { ...ENVIRONMENT, HOME: "/dev/null" };
      const child = startProcess(
        { file: "/bin/sh", args: ["-c", "exec nft -i 2>&1"], env },
        { cwd: "/", stdio: ["pipe", "pipe", "ignore"] },
      );
      const forget = (): void => (this.#child === child ? this.#kill() : undefined);
      child.once("error", forget).once("exit", forget);
      child.stdin?.on("error", forget);
      child.stdout?.setEncoding("utf8");
      unref(child);
      this.#child = child;
      void this.#send(child, "", deadlineMs);
    } catch {
      // The next script reports why no process can be started.
    }
  }

  async #send(child: ChildProcess, line: string, deadlineMs: number): Promise<EngineOutcome> {
    this.#isReady = false;
    const outcome = await sendAndWait(child, line, deadlineMs);
    if (this.#child !== child) return outcome;
    if (outcome.ok) this.#isReady = true;
    else this.#kill();
    return outcome;
  }

  #kill(): void {
    this.#child?.kill("SIGKILL");
    this.#child = null;
    this.#isReady = false;
  }
}

function sendAndWait(child: ChildProcess, line: string, deadlineMs: number): Promise<EngineOutcome> {
  return new Promise((resolve) => {
    let output = "";
    const settle = (outcome: EngineOutcome): void => {
      cancel();
      child.stdout?.off("data", onData);
      child.off("exit", onExit);
      resolve(outcome);
    };
    const onData = (text: string): void => {
      output += text;
      const mark = MARKER_OUTPUT.exec(output);
      if (!mark) return;
      settle(mark[0] === output ? { ok: true } : refusedOutcome(output.slice(0, mark.index)));
    };
    // The process may have applied the line before it exited.
    const onExit = (): void => settle({ ok: false, code: "nft-late", detail: "nft has ended without an answer" });
    const cancel = setAwakeTimeout(deadlineMs, () => settle(timeoutOutcome(deadlineMs)));
    child.stdout?.on("data", onData);
    child.once("exit", onExit);
    // A single write, so that a killed agent cannot leave a partial line.
    child.stdin?.write(line + MARKER_COMMAND);
  });
}
