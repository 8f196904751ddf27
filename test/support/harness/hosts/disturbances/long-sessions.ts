/** Starts the long-lived sessions by which disturbances are evaluated, and fetches their reports. */
import { spawn, type ChildProcessByStdio } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import type { Machine } from "../machine.ts";
import type { ClientOptions } from "./clients.ts";
import type { SessionsReport } from "./harm.ts";

export class LongSessions {
  #child: ChildProcessByStdio<Writable, Readable, null> | null = null;
  #lines: AsyncIterator<string, undefined> | null = null;
  #primary = "";

  /** Opens the sessions unless they are open already. Returns the primary. */
  async open(from: Machine, members: Machine[], options: Omit<ClientOptions, "servers">): Promise<Machine> {
    if (this.#child === null) {
      const servers = Object.fromEntries(members.map(({ name, address }) => [name, address]));
      const program = [process.execPath, ...process.execArgv, join(import.meta.dirname, "clients.ts")];
      const args = [`--net=/run/netns/${from.namespace}`, ...program, JSON.stringify({ ...options, servers })];
      this.#child = spawn("nsenter", args, { stdio: ["pipe", "pipe", "inherit"] });
      this.#child.stdin.on("error", () => {});
      this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
      this.#primary = (await this.#next()).primary.before;
    }
    return members.find(({ name }) => name === this.#primary)!;
  }

  /** If any session has failed or hangs, this closes them all. */
  async report(): Promise<SessionsReport> {
    this.#child?.stdin.write("\n");
    const seen = await this.#next();
    if (seen.sessions.some(({ error, isHanging }) => error !== null || isHanging)) this.close();
    return seen;
  }

  close(): void {
    this.#child?.kill("SIGKILL");
    this.#child = null;
  }

  async #next(): Promise<SessionsReport> {
    const line = (await this.#lines?.next())?.value;
    if (line === undefined) throw new Error("the process of the long sessions has exited");
    return JSON.parse(line) as SessionsReport;
  }
}
