/** Keeps a container's agent running, as a service unit does on a host. */
import { once } from "node:events";
import { Deadline } from "../../os/deadline.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { repeat } from "../../os/wait.ts";
import { agentFile, type Host } from "../setup/host.ts";
import { SetupError } from "../../os/file-changes.ts";

/**
 * The delay before a restart. It is much shorter than a lease, so that the new agent can renew the lease before it
 * expires.
 */
const RESTART_DELAY_MS = 200;
/** An agent that exits sooner than this with `EXIT_CANNOT_START` counts as a failed start. */
const STARTUP_MS = 10_000;
const MAX_FAILED_STARTS = 5;
const EXIT_CANNOT_START = 1;

export class SupervisedAgent {
  /**
   * Resolves after `stop()`. Rejects with a SetupError if the agent repeatedly fails to start. While a database server
   * is running the restarts go on instead, because the server would die with the container.
   */
  readonly done: Promise<void>;
  readonly #stopping = new AbortController();
  #child: ChildProcess | null = null;

  constructor(host: Host, hasServer: () => boolean) {
    // The agent reads passwords from its own files, so it does not inherit those in the environment.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.endsWith("_PASSWORD")));
    const command = { file: host.node, args: [host.rex, "agent", "--config", agentFile(host)], env };
    let failedStarts = 0;
    this.done = repeat({ everyMs: RESTART_DELAY_MS, signal: this.#stopping.signal }, async () => {
      const startup = new Deadline(STARTUP_MS);
      this.#child = startProcess(command, { cwd: "/", stdio: ["ignore", "inherit", "inherit"] });
      const [status, exitSignal] = await once(this.#child, "exit").catch((error: unknown) => [null, String(error)]);
      if (this.#stopping.signal.aborted) return;
      failedStarts = status === EXIT_CANNOT_START && !startup.isExpired ? failedStarts + 1 : 0;
      if (failedStarts >= MAX_FAILED_STARTS && !hasServer())
        throw new SetupError(["the agent does not start: its lines above say why"]);
      host.writeError(`the agent has ended (${exitSignal ?? `exit status ${status}`}), and is started again\n`);
    });
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    this.#child?.kill("SIGTERM");
    await this.done;
  }
}
