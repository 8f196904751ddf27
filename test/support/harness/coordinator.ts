/** A coordinator for one run: `rex coordinator` as a child process. */
import { randomBytes } from "node:crypto";
import { cpSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { createClient, type Client } from "../../../cli/client.ts";
import { OwnedChild } from "./child.ts";
import { median } from "./figures.ts";
import { fixedPorts } from "./ports.ts";
import { QUICK_REX } from "./rex.ts";
import { notYet, type CheckResult, until } from "./until.ts";

const START_DEADLINE_MS = 30_000;
const POLL_EVERY_MS = 20;
const HEALTH_MS = 1_000;
/** Its data is removed with it, so a longer grace would save nothing. */
const END_GRACE_MS = 1_000;
const REHEARSALS = 3;
/** The console's default. A command can wait for silent agents for most of it. */
const REQUEST_MS = 10_000;
const FOLLOW_MS = 60_000;

export class RealCoordinator {
  readonly url: string;
  readonly adminToken: string;
  readonly #directory: string;
  readonly #port: number;
  #options: string[] = [];
  #rex = QUICK_REX;
  #child: OwnedChild | null = null;

  private constructor(directory: string, port: number, adminToken = randomBytes(24).toString("base64url")) {
    this.#directory = directory;
    this.#port = port;
    this.url = `http://127.0.0.1:${port}`;
    this.adminToken = adminToken;
  }

  /** Starts a coordinator whose state is in `directory`. Throws with the end of its log when it does not answer. */
  static async start(directory: string, rex = QUICK_REX): Promise<RealCoordinator> {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const [port = 0] = await fixedPorts(1);
    const coordinator = new RealCoordinator(directory, port);
    coordinator.#rex = rex;
    await coordinator.start();
    return coordinator;
  }

  /** Another coordinator on a copy of this one's state, at another address. This one must be stopped. */
  async copyTo(directory: string): Promise<RealCoordinator> {
    cpSync(join(this.#directory, "data"), join(directory, "data"), { recursive: true });
    const [port = 0] = await fixedPorts(1);
    return new RealCoordinator(directory, port, this.adminToken);
  }

  /** Another coordinator with the secrets of this one's `backup`: an empty one, or its standby. It is not started. */
  async beside(directory: string, as: "--from" | "--standby", backup: string): Promise<RealCoordinator> {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const [port = 0] = await fixedPorts(1);
    const other = new RealCoordinator(directory, port, this.adminToken);
    other.#options = [as, backup];
    return other;
  }

  /** How long a start takes on this machine now, in ms: the median of several starts of another coordinator. */
  static async measureStart(directory: string): Promise<number> {
    const other = await RealCoordinator.start(directory);
    const tookMs: number[] = [];
    for (let rehearsal = 0; rehearsal < REHEARSALS; rehearsal += 1) {
      await other.end();
      const beganAtMs = performance.now();
      await other.start();
      tookMs.push(performance.now() - beganAtMs);
    }
    await other.end();
    rmSync(directory, { recursive: true, force: true });
    return median(tookMs);
  }

  get isRunning(): boolean {
    return this.#child?.isRunning ?? false;
  }

  /** The process of `rex coordinator`, which supervises workerd; null while it is down. */
  get pid(): number | null {
    return this.isRunning ? (this.#child?.pid ?? null) : null;
  }

  /** Starts it on its existing state, and waits until it answers. */
  async start(): Promise<void> {
    const directory = this.#directory;
    const child = await OwnedChild.start({
      name: "the coordinator",
      command: process.execPath,
      args: [
        this.#rex,
        "coordinator",
        "--data",
        join(directory, "data"),
        "--port",
        String(this.#port),
        ...this.#options,
      ],
      cwd: directory,
      env: { ...process.env, REX_ADMIN_TOKEN: this.adminToken },
      logFile: join(directory, "coordinator.log"),
    });
    this.#child = child;
    await until("the coordinator answers", { deadlineMs: START_DEADLINE_MS, everyMs: POLL_EVERY_MS }, async () => {
      if (!child.isRunning)
        throw new Error(`the coordinator ended while it started (${await child.ended}):\n${child.logTail()}`);
      return lookAtHealth(this.url, child);
    });
  }

  /** SIGKILL to workerd, which serves and holds the lock; `rex coordinator` ends with it. */
  async kill(): Promise<void> {
    if (!this.isRunning) return;
    const holder = JSON.parse(readFileSync(join(this.#directory, "data", "coordinator.json"), "utf8")) as {
      pid: number;
    };
    process.kill(holder.pid, "SIGKILL");
    await this.#child?.ended;
  }

  /** Ends it in good order, with workerd. */
  async end(): Promise<void> {
    await this.#child?.end(END_GRACE_MS);
  }
}

/** A client of the HTTP API with the rights of `token`. */
export function clientFor(url: string, token: string, signal: AbortSignal): Client {
  const settings = { url: new URL(url), token, service: null, requestTimeoutMs: REQUEST_MS, followMs: FOLLOW_MS };
  return createClient(settings, signal);
}

/** Whether the coordinator that `child` runs answers. If not, says why, with the end of its log. */
export async function lookAtHealth(url: string, child: OwnedChild): Promise<CheckResult<true>> {
  const missing = (why: unknown) => notYet(`${url}/healthz: ${String(why)}\n${child.logTail()}`);
  try {
    const response = await fetch(`${url}/healthz`, { signal: AbortSignal.timeout(HEALTH_MS) });
    await response.body?.cancel();
    return response.ok ? true : missing(`status ${response.status}`);
  } catch (error) {
    return missing((error as Error).cause ?? error);
  }
}
