/**
 * What `systemctl` does with the units of a directory, as far as setup needs it: a unit's own command lines are run, and
 * only its main process is ended. No service manager runs where the tests do.
 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { OwnedChild } from "../../../harness/child.ts";
import type { Ended } from "../../../agent/setup/host.ts";

const END_MS = 10_000;
const RESTART_MS = 500;

export class ServiceManager {
  /** What was asked of it, in turn. */
  readonly asked: string[] = [];
  readonly #enabled = new Set<string>();
  readonly #masked = new Set<string>();
  readonly #active = new Map<string, OwnedChild | null>();
  readonly #units: string;
  readonly #directory: string;

  /** `units`: where their files are; `directory`: where their processes work, and write their logs. */
  constructor(units: string, directory: string) {
    this.#units = units;
    this.#directory = directory;
  }

  async ask(words: readonly string[]): Promise<Ended> {
    const [verb = "", ...rest] = words;
    const isNow = rest[0] === "--now";
    const unit = rest.at(-1) ?? "";
    this.asked.push(words.join(" "));
    switch (verb) {
      case "daemon-reload":
        return said("");
      case "is-enabled":
        return said(this.#masked.has(unit) ? "masked" : this.#enabled.has(unit) ? "enabled" : "disabled");
      case "is-active":
        return said(this.#active.has(unit) ? "active" : "inactive");
      case "enable":
        this.#enabled.add(unit);
        if (isNow) await this.#start(unit);
        return said("");
      case "disable":
        this.#enabled.delete(unit);
        if (isNow) await this.#stop(unit);
        return said("");
      case "mask":
        this.#masked.add(unit);
        return said("");
      case "unmask":
        this.#masked.delete(unit);
        return said("");
      case "start":
        await this.#start(unit);
        return said("");
      case "restart":
        // The test types the command of such a service itself.
        if (rest[0] === "--no-block") return said("");
        await this.#stop(unit);
        await this.#start(unit);
        return said("");
      default:
        return { status: 1, stdout: "", stderr: `nobody has taught it ${verb}` };
    }
  }

  mainPid(unit: string): number | null {
    return this.#active.get(unit)?.pid ?? null;
  }

  async close(): Promise<void> {
    for (const unit of this.#active.keys()) await this.#stop(unit);
  }

  /** The ends of the logs of its units, for an error that says why a service does not do its work. */
  get logs(): string {
    return [...this.#active].map(([unit, child]) => `${unit}: ${child?.logTail() ?? ""}`).join("\n");
  }

  async #start(unit: string): Promise<void> {
    const path = join(this.#units, unit);
    if (!existsSync(path)) throw new Error(`there is no unit ${unit}`);
    const text = readFileSync(path, "utf8");
    const line = /^ExecStart=(.*)$/m.exec(text)?.[1];
    if (line === undefined || line === "/bin/true") return void this.#active.set(unit, null);
    const [command = "", ...args] = line.split(" ");
    const child = await OwnedChild.start({
      name: unit,
      command,
      args,
      cwd: this.#directory,
      env: { PATH: "/usr/sbin:/usr/bin:/sbin:/bin", LANG: "C.UTF-8" },
      logFile: join(this.#directory, `${unit}.log`),
    });
    this.#active.set(unit, child);
    if (/^Restart=always$/m.test(text)) void child.ended.then(() => this.#startAgain(unit, child));
  }

  /** After the unit's main process has ended by itself. */
  async #startAgain(unit: string, child: OwnedChild): Promise<void> {
    await pause(RESTART_MS);
    if (this.#active.get(unit) === child) await this.#start(unit);
  }

  /** `KillMode=process`. */
  async #stop(unit: string): Promise<void> {
    const child = this.#active.get(unit);
    this.#active.delete(unit);
    await child?.end(END_MS);
  }
}

function said(stdout: string): Ended {
  return { status: 0, stdout: `${stdout}\n`, stderr: "" };
}
