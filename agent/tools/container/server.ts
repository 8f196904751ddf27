/** Starts and stops a container's database server before the bootstrap, while no agent controls it. */
import { once } from "node:events";
import { closeSync, existsSync, openSync, statSync, truncateSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { findRunningPostmaster } from "../../engine/postgres/host/postmaster.ts";
import { commandAs } from "../../os/account.ts";
import { Deadline } from "../../os/deadline.ts";
import { isServerPid, serverProcesses, signal } from "../../os/processes.ts";
import { startProcess, type ChildProcess } from "../../os/programs.ts";
import { listListeningSockets } from "../../os/sockets.ts";
import { repeat, until } from "../../os/wait.ts";
import type { Software } from "../setup/server.ts";
import { getSoftware } from "../setup/software.ts";
import type { Image } from "./image.ts";
import type { Volume } from "./volume.ts";
import { SetupError } from "../../os/file-changes.ts";

const BASE_ENTRY_POINT = "docker-entrypoint.sh";
const POLL_INTERVAL_MS = 50;
/** The timeout is a day, because the image's init scripts may load a large dump. */
const INITIALISE_TIMEOUT_MS = 86_400_000;
const START_OR_STOP_TIMEOUT_MS = 3_600_000;
const GREETING_TIMEOUT_MS = 5_000;
const MAX_LOG_BYTES = 64 * 2 ** 20;
const TRIM_EVERY_MS = 60_000;

export class ContainerServer {
  readonly image: Image;
  readonly software: Software;
  readonly #data: string;
  readonly #log: string;

  constructor(image: Image, { data, state }: Volume) {
    this.image = image;
    this.software = getSoftware(image);
    this.#data = data;
    this.#log = join(state, `${this.software.title.toLowerCase()}.log`);
  }

  get isRunning(): boolean {
    return serverProcesses(this.#data).length > 0;
  }

  /**
   * Copies new lines of the server's log file to the container's output. Because they are stored there, the file can be
   * truncated when it grows large.
   */
  forwardLog(): void {
    closeSync(openSync(this.#log, "a", 0o600));
    const args = ["-c", `+${statSync(this.#log).size + 1}`, "-F", `--pid=${process.pid}`, this.#log];
    startProcess({ file: "tail", args }, { stdio: ["ignore", "inherit", "ignore"] }).on("error", () => {});
    void repeat({ everyMs: TRIM_EVERY_MS, ref: false }, () => {
      if (existsSync(this.#log) && statSync(this.#log).size > MAX_LOG_BYTES) truncateSync(this.#log);
    });
  }

  /**
   * Runs the base image's entry point, which creates the database and then becomes the server. That server is stopped
   * again.
   */
  async initialise(): Promise<void> {
    const { args, env } = this.image.initialising;
    this.image.beforeStart();
    const command = { file: BASE_ENTRY_POINT, args, env: { ...process.env, ...env } };
    const child = startProcess(command, { cwd: "/", stdio: ["ignore", "inherit", "inherit"] });
    await this.#waitUntilUp(child, BASE_ENTRY_POINT, INITIALISE_TIMEOUT_MS);
    await this.stop();
  }

  async start(): Promise<void> {
    const { program, startArgs, beforeStart } = this.image;
    beforeStart();
    const log = openSync(this.#log, "a", 0o600);
    const command = commandAs(null, { path: program, args: startArgs(), defaultEnv: {}, fileEnv: {}, forcedEnv: {} });
    const child = startProcess(command, { cwd: this.#data, stdio: ["ignore", log, log], rank: "server" });
    closeSync(log);
    await this.#waitUntilUp(child, this.software.title, START_OR_STOP_TIMEOUT_MS);
  }

  async stop(): Promise<void> {
    const main = this.software.mainProcess(this.#data);
    if (main !== null) signal(main, `SIG${this.software.stopSignal}`);
    if (
      !(await until(
        { everyMs: POLL_INTERVAL_MS, deadline: new Deadline(START_OR_STOP_TIMEOUT_MS) },
        () => !this.isRunning,
      ))
    )
      throw new SetupError([`${this.software.title} does not end: its log above may say why`]);
  }

  async #waitUntilUp(child: ChildProcess, name: string, timeoutMs: number): Promise<void> {
    let failure: string | null = null;
    child.once("error", ({ message }) => (failure = `cannot be run (${message})`));
    child.once("exit", (status, exitSignal) => (failure = `has ended (${exitSignal ?? `exit status ${status}`})`));
    const pollOptions = {
      everyMs: POLL_INTERVAL_MS,
      deadline: new Deadline(timeoutMs),
      asLongAs: () => failure === null,
    };
    if (await until(pollOptions, () => child.pid !== undefined && this.#isUp(child.pid))) return;
    throw new SetupError([`${name} ${failure ?? "does not come up"}: its log above may say why`]);
  }

  async #isUp(pid: number): Promise<boolean> {
    if (!isServerPid(pid, this.#data)) return false;
    if (this.image.engine === "postgres")
      return ["ready", "standby"].includes(findRunningPostmaster(this.#data)?.status ?? "");
    const path = listListeningSockets(pid).find((each) => !each.endsWith("mysqlx.sock"));
    return path !== undefined && sendsGreeting(path);
  }
}

/**
 * Whether the server sends its handshake packet. MariaDB listens before its startup is complete, and hangs forever if
 * it gets SIGTERM in between.
 */
async function sendsGreeting(path: string): Promise<boolean> {
  const socket = connect(path);
  try {
    await once(socket, "data", { signal: AbortSignal.timeout(GREETING_TIMEOUT_MS) });
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
