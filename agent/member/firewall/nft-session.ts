/**
 * An `nft` that stays, for the extensions of a lease. To start one for each takes as much processor time as all else that an agent does
 * at rest. In its interactive mode `nft` carries out each line as one transaction, and says nothing if the kernel has taken it.
 */
import type { EngineOutcome } from "../../engine/engine.ts";
import { complaintOf, ENVIRONMENT, late, nft, unref } from "./nft.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { afterAwake } from "../../os/standstill.ts";

/** `nft` keeps each line in its history, so it is replaced after so many. One that has failed is not replaced sooner. */
const MAX_SCRIPTS = 150;
/** Follows each script. It changes nothing, and its answer of one line says that the script is done. */
const MARK = "describe meta length\n";
const MARKED = /^meta expression.*\n/m;

export class NftSession {
  #child: ChildProcess | null = null;
  /** Whether it has answered the last mark, and said nothing else. Some builds have no such mode, or repeat what they read. */
  #isReady = false;
  #scripts = 0;

  /**
   * As `nft`, for scripts with one command in each line and no output, one at a time. While no process is ready, each script gets its
   * own.
   */
  async carryOut(script: string, deadlineMs: number): Promise<EngineOutcome> {
    const child = this.#isReady ? this.#child : null;
    const line = `${script.trim().replaceAll("\n", "; ")}\n`;
    const outcome = await (child ? this.#ask(child, line, deadlineMs) : nft(script, { deadlineMs }));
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
      // Errors and answers keep their order only in one stream. Without a home, no history is stored.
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
      void this.#ask(child, "", deadlineMs);
    } catch {
      // The scripts report why no program can be started.
    }
  }

  async #ask(child: ChildProcess, line: string, deadlineMs: number): Promise<EngineOutcome> {
    this.#isReady = false;
    const outcome = await answerOf(child, line, deadlineMs);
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

function answerOf(child: ChildProcess, line: string, deadlineMs: number): Promise<EngineOutcome> {
  return new Promise((resolve) => {
    let said = "";
    const settle = (outcome: EngineOutcome): void => {
      cancel();
      child.stdout?.off("data", hear);
      child.off("exit", ended);
      resolve(outcome);
    };
    const hear = (text: string): void => {
      said += text;
      const mark = MARKED.exec(said);
      if (!mark) return;
      settle(mark[0] === said ? { ok: true } : complaintOf(said.slice(0, mark.index)));
    };
    // It may have carried the line out before.
    const ended = (): void => settle({ ok: false, code: "nft-late", detail: "nft has ended without an answer" });
    const cancel = afterAwake(deadlineMs, () => settle(late(deadlineMs)));
    child.stdout?.on("data", hear);
    child.once("exit", ended);
    // One write, so that a killed agent leaves no part of a line.
    child.stdin?.write(line + MARK);
  });
}
