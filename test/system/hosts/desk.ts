/**
 * The operator's own computer of docs/install/pair.md, with a fresh checkout. Its commands run in the network namespace of the
 * hosts' bridge, which has no way out, or against a mock of Cloudflare's API: nothing reaches Cloudflare.
 */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { OwnedChild } from "../../support/harness/child.ts";
import { CloudflareApi } from "../../support/harness/cloudflare-api.ts";
import type { Hosts } from "../../support/harness/hosts/hosts.ts";
import { ip } from "../../support/harness/hosts/machine.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { notYet, until } from "../../support/harness/until.ts";

export const DESK_ADDRESS = "10.77.0.1";
const COMMAND_MS = 600_000;
const COPY_SOURCES = `git -C "$0" ls-files -z --cached --others --exclude-standard | tar -C "$0" --null --ignore-failed-read -cT - | tar -x`;

const run = promisify(execFile);

export class Desk {
  /** The directory in which lines are typed. */
  checkout: string;
  readonly #enter: string;
  readonly #environment: NodeJS.ProcessEnv;
  /** The lines that later commands of the same shell depend on. */
  readonly #shell = ["shopt -s expand_aliases"];
  readonly #api = new CloudflareApi();
  readonly #apiVariables = this.#api.start();
  #server: OwnedChild | null = null;

  constructor({ share, network }: Hosts) {
    const home = join(dirname(share), "desk");
    this.checkout = join(home, "interrex");
    mkdirSync(this.checkout, { recursive: true });
    const namespace = network.addAddress(DESK_ADDRESS);
    ip("-n", namespace, "link", "set", "lo", "up");
    this.#enter = `--net=/run/netns/${namespace}`;
    this.#environment = {
      HOME: home,
      PATH: `${dirname(process.execPath)}:${process.env["PATH"]}`,
      WRANGLER_SEND_METRICS: "false",
      WRANGLER_HIDE_BANNER: "true",
      CLOUDFLARE_CF_FETCH_ENABLED: "false",
      npm_config_update_notifier: "false",
    };
  }

  /** What a clone of this checkout would hold once its changes are committed. */
  async checkOut(): Promise<void> {
    await run("sh", ["-c", COPY_SOURCES, ROOT], { cwd: this.checkout, timeout: COMMAND_MS });
  }

  /** Throws unless the line succeeds. Returns its output. */
  async type(line: string): Promise<string> {
    if (/^(alias|export) /.test(line)) {
      this.#shell.push(line);
      return "";
    }
    const options = { cwd: this.checkout, env: this.#environment, timeout: COMMAND_MS };
    // Only this line has the machine's network, and its settings and cache of npm.
    const own = {
      ...process.env,
      PATH: options.env["PATH"],
      npm_config_prefer_offline: "true",
      npm_config_audit: "false",
    };
    const typed =
      line === "npm ci"
        ? run("sh", ["-c", line], { ...options, env: own })
        : run("nsenter", this.#wordsOf(line), options);
    const { stdout } = await typed.catch((error: Error & { stdout: string }) => {
      throw new Error(`${error.message}\n${error.stdout}`);
    });
    return stdout;
  }

  /** Types `npm run deploy`, outside of the namespace, because the mock listens there. */
  async deploy(): Promise<string> {
    const env = { ...this.#environment, ...(await this.#apiVariables) };
    return (await run("npm", ["run", "deploy"], { cwd: this.checkout, env, timeout: COMMAND_MS })).stdout;
  }

  get isServing(): boolean {
    return this.#server !== null;
  }

  async remove(): Promise<void> {
    this.#api.stop();
    await this.stopServing();
  }

  /** Types a line that starts `wrangler dev`, and leaves it running. */
  async serve(line: string): Promise<void> {
    const [cwd, env] = [this.checkout, this.#environment];
    const logFile = join(cwd, "..", `wrangler-${Date.now()}.log`);
    const server = await OwnedChild.start({
      name: line,
      command: "nsenter",
      args: this.#wordsOf(line),
      cwd,
      env,
      logFile,
    });
    this.#server = server;
    await until("wrangler dev is ready", { deadlineMs: 180_000, everyMs: 200 }, () => {
      const log = server.logTail();
      if (!server.isRunning) throw new Error(log);
      return /Ready on|\/v1\//.test(log) || notYet(log);
    });
  }

  async stopServing(): Promise<void> {
    this.#server?.killGroup();
    await this.#server?.ended;
    this.#server = null;
  }

  #wordsOf(line: string): string[] {
    return [this.#enter, "bash", "-ec", [...this.#shell, line].join("\n")];
  }
}
