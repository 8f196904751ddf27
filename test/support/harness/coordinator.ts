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
/** The coordinator's data is removed afterwards, so there is no reason to wait longer for a clean exit. */
const END_GRACE_MS = 1_000;
const MEASURED_STARTS = 3;
/** The default request timeout of `rex`. A command can spend most of it waiting for agents that do not respond. */
const REQUEST_MS = 10_000;
const FOLLOW_MS = 60_000;

export class RealCoordinator {
  readonly url: string;
  readonly adminToken: string;
  readonly directory: string;
  readonly #port: number;
  #options: string[] = [];
  #rex = QUICK_REX;
  #child: OwnedChild | null = null;

  private constructor(directory: string, port: number, adminToken = randomBytes(24).toString("base64url")) {
    this.directory = directory;
    this.#port = port;
    this.url = `http://127.0.0.1:${port}`;
    this.adminToken = adminToken;
  }

  /** Starts a coordinator whose state is in `directory`. If it does not respond, throws with the end of its log. */
  static async start(directory: string, rex = QUICK_REX): Promise<RealCoordinator> {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const [port = 0] = await fixedPorts(1);
    const coordinator = new RealCoordinator(directory, port);
    coordinator.#rex = rex;
    await coordinator.start();
    return coordinator;
  }

  /** Returns another coordinator, at another address, with a copy of this one's state. This one must be stopped. */
  async copyTo(directory: string): Promise<RealCoordinator> {
    cpSync(join(this.directory, "data"), join(directory, "data"), { recursive: true });
    const [port = 0] = await fixedPorts(1);
    return new RealCoordinator(directory, port, this.adminToken);
  }

  /**
   * Returns another coordinator with the secrets from this one's `backup`: an empty one (`--from`), or a standby
   * (`--standby`). It is not started.
   */
  async beside(
    directory: string,
    mode: "--from" | "--standby",
    backup: string,
    rex = QUICK_REX,
  ): Promise<RealCoordinator> {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const [port = 0] = await fixedPorts(1);
    const other = new RealCoordinator(directory, port, this.adminToken);
    other.#options = [mode, backup];
    other.#rex = rex;
    return other;
  }

  /**
   * Measures how long a start takes on this machine now, in ms: the median of several starts of a separate coordinator.
   */
  static async measureStart(directory: string): Promise<number> {
    const other = await RealCoordinator.start(directory);
    const tookMs: number[] = [];
    for (let round = 0; round < MEASURED_STARTS; round += 1) {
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

  /** The pid of `rex coordinator`, which supervises workerd. It is null while the coordinator is down. */
  get pid(): number | null {
    return this.isRunning ? (this.#child?.pid ?? null) : null;
  }

  /** Restarts the coordinator with the code of this checkout. */
  async upgrade(): Promise<void> {
    await this.kill();
    this.#rex = QUICK_REX;
    await this.start();
  }

  /** Starts the coordinator on its existing state, and waits until it responds. */
  async start(): Promise<void> {
    const directory = this.directory;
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
      return checkHealth(this.url, child);
    });
  }

  /** Sends SIGKILL to workerd, which serves the requests and holds the lock. `rex coordinator` then exits too. */
  async kill(): Promise<void> {
    if (!this.isRunning) return;
    const holder = JSON.parse(readFileSync(join(this.directory, "data", "coordinator.json"), "utf8")) as {
      pid: number;
    };
    process.kill(holder.pid, "SIGKILL");
    await this.#child?.ended;
  }

  /** Stops the coordinator and its workerd gracefully. */
  async end(): Promise<void> {
    await this.#child?.end(END_GRACE_MS);
  }
}

/** A client of the HTTP API with the rights of `token`. */
export function clientFor(url: string, token: string, signal: AbortSignal): Client {
  const settings = { url: new URL(url), token, service: null, requestTimeoutMs: REQUEST_MS, followMs: FOLLOW_MS };
  return createClient(settings, signal);
}

/**
 * Returns true if the coordinator that `child` runs responds. Otherwise returns `notYet` with the reason and the end of
 * its log.
 */
export async function checkHealth(url: string, child: OwnedChild): Promise<CheckResult<true>> {
  const notHealthy = (why: unknown) => notYet(`${url}/healthz: ${String(why)}\n${child.logTail()}`);
  try {
    const response = await fetch(`${url}/healthz`, { signal: AbortSignal.timeout(HEALTH_MS) });
    await response.body?.cancel();
    return response.ok ? true : notHealthy(`status ${response.status}`);
  } catch (error) {
    return notHealthy((error as Error).cause ?? error);
  }
}
