/** Starts the archive process (`serve.ts`) and sends it requests. The two processes exchange lines of JSON. */
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { fileURLToPath } from "node:url";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { Deadline } from "../../../os/deadline.ts";
import { formatLastOutput, run } from "../../../os/programs.ts";
import { buildRcloneVariables } from "../../bucket.ts";
import type { ArchiveRound, RoundResult } from "./archiver.ts";
import type { ArchivedFile, FetchResult, FetchOptions, PruneResult, ReplayPlan, ReplayStart } from "./recovery.ts";

const IS_SOURCE = import.meta.url.endsWith(".ts");
const PROGRAM = fileURLToPath(new URL(IS_SOURCE ? "../../archive-main.ts" : "../agent/archive.cjs", import.meta.url));

export interface ArchiveLocation {
  engine: "mariadb" | "mysql";
  backupDirectory: string;
  runAs: RunAs | null;
}

export type ArchiveRequest =
  | { kind: "round"; round: ArchiveRound; host: string; isCompressed: boolean }
  | { kind: "plan"; start: ReplayStart }
  | { kind: "fetch"; file: ArchivedFile; how: FetchOptions }
  | { kind: "prune"; kept: ReplayStart[] };

export interface ArchiveResults {
  round: RoundResult;
  plan: ReplayPlan;
  fetch: FetchResult;
  prune: PruneResult;
}

/** An empty reply is a heartbeat: the request is still making progress. */
export interface ArchiveReply {
  answer?: unknown;
  error?: string;
}

export class ArchiveProcess {
  /** When the process was last sent a request, or wrote a line. */
  lastActivityMs = performance.now();
  hasEnded = false;
  readonly #stdin = new PassThrough();
  readonly #abort = new AbortController();
  readonly #ended: Promise<ArchiveReply>;
  #onReply: (reply: ArchiveReply) => void = () => {};

  constructor(location: ArchiveLocation, signal?: AbortSignal) {
    const stdout = new PassThrough();
    createInterface({ input: stdout }).on("line", (line) => {
      this.lastActivityMs = performance.now();
      if (line !== "{}") this.#onReply(parseReply(line));
    });
    this.#stdin.write(`${JSON.stringify(location)}\n`);
    const end = () => this.#abort.abort();
    signal?.addEventListener("abort", end, { once: true });
    // The process switches to the server's account only after it has started, because that account may not be able to
    // read the program.
    const args = ["--max-semi-space-size=2", PROGRAM];
    const forcedEnv = buildRcloneVariables();
    this.#ended = run({
      command: () => commandAs(null, { path: process.execPath, args, defaultEnv: {}, fileEnv: {}, forcedEnv }),
      workingDirectory: "/",
      stdin: this.#stdin,
      stdout,
      signal: this.#abort.signal,
      deadline: new Deadline(Number.POSITIVE_INFINITY),
    }).then((result) => {
      signal?.removeEventListener("abort", end);
      this.hasEnded = true;
      const reply = {
        error: `the process that works in ${location.backupDirectory} has ended: ${formatLastOutput(result)}`,
      };
      this.#onReply(reply);
      return reply;
    });
  }

  /** Sends a request and waits for its result. Only one request may be in flight at a time. */
  async request<R extends ArchiveRequest>(request: R): Promise<ArchiveResults[R["kind"]]> {
    this.lastActivityMs = performance.now();
    this.#stdin.write(`${JSON.stringify(request)}\n`);
    const { answer, error } = await (this.hasEnded
      ? this.#ended
      : new Promise<ArchiveReply>((resolve) => (this.#onReply = resolve)));
    if (error !== undefined) throw new Error(error);
    return answer as ArchiveResults[R["kind"]];
  }

  async close(): Promise<void> {
    this.#abort.abort();
    await this.#ended;
  }
}

/** Parses a reply. A line that is not JSON becomes an error reply, because a killed process may leave half a line. */
function parseReply(line: string): ArchiveReply {
  try {
    return JSON.parse(line) as ArchiveReply;
  } catch {
    return { error: "the archive's process was interrupted" };
  }
}
