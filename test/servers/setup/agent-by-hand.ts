/** The agent of a host without systemd, started by the line that setup has printed. `test/system/hosts` has hosts with one. */
import { join } from "node:path";
import { OwnedChild } from "../../support/harness/child.ts";

const END_MS = 10_000;

export class AgentByHand {
  readonly #directory: string;
  #line = "";
  #child: OwnedChild | null = null;

  constructor(directory: string) {
    this.#directory = directory;
  }

  get pid(): number | null {
    return this.#child?.pid ?? null;
  }

  get log(): string {
    return this.#child?.logTail() ?? "";
  }

  /** Ends the one that runs. `said`: the output of setup, for the first start. */
  async start(said = ""): Promise<void> {
    await this.end();
    this.#line = /^ +(\S+ \S+ agent --config \S+)$/m.exec(said)?.[1] ?? this.#line;
    const [command = "", ...args] = this.#line.split(" ");
    const env = { PATH: "/usr/sbin:/usr/bin:/sbin:/bin", LANG: "C.UTF-8" };
    const logFile = join(this.#directory, "agent.log");
    this.#child = await OwnedChild.start({ name: "agent", command, args, cwd: this.#directory, env, logFile });
  }

  async end(): Promise<void> {
    await this.#child?.end(END_MS);
  }
}
