/** Starts the archive process (`serve.ts`) and sends it requests. The two processes exchange lines of JSON. */
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { fileURLToPath } from "node:url";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { Deadline } from "../../../os/deadline.ts";
import { lastOutput, run } from "../../../os/programs.ts";
import type { Round, RoundResult } from "./archiver.ts";
import type { ArchivedFile, Fetched, Fetching, Pruned, Replay, Start } from "./recovery.ts";

const IS_SOURCE = import.meta.url.endsWith(".ts");
const PROGRAM = fileURLToPath(new URL(IS_SOURCE ? "../../archive-main.ts" : "../agent/archive.cjs", import.meta.url));
/** In a checkout, a Node version that cannot run TypeScript loads the sources with tsx, as `cli/rex.mjs` does. */
const LOADER =
  IS_SOURCE && !process.features.typescript ? ["--import", createRequire(import.meta.url).resolve("tsx")] : [];

export interface ArchivePlace {
  engine: "mariadb" | "mysql";
  backupDirectory: string;
  runAs: RunAs | null;
}

export type Request =
  | { kind: "round"; round: Round; host: string; isCompressed: boolean }
  | { kind: "plan"; start: Start }
  | { kind: "fetch"; file: ArchivedFile; how: Fetching }
  | { kind: "prune"; kept: Start[] };

export interface Answers {
  round: RoundResult;
  plan: Replay;
  fetch: Fetched;
  prune: Pruned;
}

/** An empty reply is a heartbeat: the request is still making progress. */
export interface Reply {
  answer?: unknown;
  error?: string;
}

export class ArchiveProcess {
  /** When the process was last sent a request, or wrote a line. */
  heardMs = performance.now();
  hasEnded = false;
  readonly #stdin = new PassThrough();
  readonly #ending = new AbortController();
  readonly #ended: Promise<Reply>;
  #onReply: (reply: Reply) => void = () => {};

  constructor(place: ArchivePlace, signal?: AbortSignal) {
    const stdout = new PassThrough();
    createInterface({ input: stdout }).on("line", (line) => {
      this.heardMs = performance.now();
      if (line !== "{}") this.#onReply(replyOf(line));
    });
    this.#stdin.write(`${JSON.stringify(place)}\n`);
    const end = () => this.#ending.abort();
    signal?.addEventListener("abort", end, { once: true });
    // The process switches to the server's account only after it has started, because that account may not be able to
    // read the program.
    const args = ["--max-semi-space-size=2", ...LOADER, PROGRAM];
    this.#ended = run({
      command: () => commandAs(null, { path: process.execPath, args, usual: {}, given: {}, own: {} }),
      workingDirectory: "/",
      stdin: this.#stdin,
      stdout,
      signal: this.#ending.signal,
      deadline: new Deadline(Number.POSITIVE_INFINITY),
    }).then((how) => {
      signal?.removeEventListener("abort", end);
      this.hasEnded = true;
      const reply = { error: `the process that works in ${place.backupDirectory} has ended: ${lastOutput(how)}` };
      this.#onReply(reply);
      return reply;
    });
  }

  /** Sends a request and waits for its result. Only one request may be in flight at a time. */
  async ask<R extends Request>(request: R): Promise<Answers[R["kind"]]> {
    this.heardMs = performance.now();
    this.#stdin.write(`${JSON.stringify(request)}\n`);
    const { answer, error } = await (this.hasEnded
      ? this.#ended
      : new Promise<Reply>((resolve) => (this.#onReply = resolve)));
    if (error !== undefined) throw new Error(error);
    return answer as Answers[R["kind"]];
  }

  async close(): Promise<void> {
    this.#ending.abort();
    await this.#ended;
  }
}

/** A process that is killed may leave half a line. */
function replyOf(line: string): Reply {
  try {
    return JSON.parse(line) as Reply;
  } catch {
    return { error: "the archive's process was interrupted" };
  }
}
