/** The recommended pair, installed by `rex agent setup --join` in a directory of the test's own. Needs root. */
import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { formatJoinLine } from "#shared/protocol/join.ts";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { setupMain } from "../../../agent/tools/setup/main.ts";
import type { SetupOptions } from "../../../agent/tools/setup/server.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { REX } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AgentByHand } from "./agent-by-hand.ts";

export const PATIENCE = { deadlineMs: 90_000, everyMs: 200 };
const NOTICED = { deadlineMs: 60_000, everyMs: 200 };
const NAMES = ["db1", "db2"];

/** A running server that nobody has used. */
interface Unused<Server> {
  server: Server;
  dataDirectory: string;
  packagedUnits?: string[];
}

export interface Site<Server> extends Unused<Server> {
  name: string;
  host: Host;
  agent: AgentByHand;
}

export class JoinedPair<Server> {
  readonly directory = makeTempdir();
  readonly sites: Site<Server>[] = [];
  client!: Client;
  #coordinator: RealCoordinator | undefined;
  #said = "";

  /** Registers the hooks that install and remove the pair. */
  constructor(start: (homes: string[]) => Promise<Unused<Server>[]>, options: SetupOptions = {}) {
    beforeAll(
      async () => this.#install(await start(NAMES.map((name) => join(this.directory, name))), options),
      300_000,
    );
    afterAll(async () => {
      for (const { agent } of this.sites) await agent.end();
      await this.#coordinator?.end();
      const left = await clearDirectory(this.directory, { files: [], segments: [] });
      if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
    });
  }

  async #install(servers: Unused<Server>[], options: SetupOptions): Promise<void> {
    mkdirSync(join(this.directory, "coordinator"), { mode: 0o700 });
    this.#coordinator = await RealCoordinator.start(join(this.directory, "coordinator"));
    const { url: coordinator, adminToken } = this.#coordinator;
    this.client = clientFor(coordinator, adminToken, AbortSignal.timeout(1_800_000));
    const members = NAMES.map((name) => ({ name }));
    const { tokens } = await this.client.create({ name: "shop", members, primary: "db1", routers: [] });
    for (const [index, unused] of servers.entries()) {
      const { host: name = "", token = "" } = tokens[index] ?? {};
      const home = join(this.directory, name);
      const say = (text: string) => void (this.#said += text);
      const places = { configuration: join(home, "rex"), state: join(home, "state"), units: join(home, "units") };
      const rest = { lockFile: join(home, "setup.lock"), hasSystemd: false, write: say, writeError: say };
      const host = { ...thisHost(REX), ...places, ...rest, packagedUnits: unused.packagedUnits ?? [] };
      const site = { ...unused, name, host, agent: new AgentByHand(home) };
      this.sites.push(site);
      const line = formatJoinLine({ coordinator, fingerprint: null, dataservice: "shop", host: name, token });
      writeFileSync(join(home, "join"), line, { mode: 0o600 });
      const words = { ...options, join: join(home, "join"), dataDirectory: unused.dataDirectory, address: "127.0.0.1" };
      await site.agent.start(await this.setup(site, words));
      // Both hosts are one machine: the next one must not choose the same port for its peer channel.
      await until(
        `the agent of ${name}`,
        PATIENCE,
        () => site.agent.log.includes("agent started") || notYet(site.agent.log),
      );
    }
    await this.untilHealthy();
    // Without `degrade`, a repair that waits for a replica would wait forever.
    await this.rex("set", "durability", "sync", "1");
    await this.untilHealthy();
    for (const site of this.sites) await this.setup(site);
  }

  /** Runs `rex agent setup --apply`, and returns its output. */
  async setup({ host }: Site<Server>, options: SetupOptions = {}): Promise<string> {
    this.#said = "";
    const status = await setupMain(options, { apply: true, json: false }, host);
    if (status !== 0) throw new Error(`exit status ${status}: ${this.#said}`);
    return this.#said;
  }

  async rex(...words: string[]): Promise<string> {
    const env = { REX_URL: this.#coordinator?.url, REX_TOKEN: this.#coordinator?.adminToken, REX_SERVICE: "shop" };
    const how = { env: { ...env, HOME: this.directory }, timeout: 120_000 };
    const { stdout, stderr } = await promisify(execFile)(process.execPath, [REX, ...words, "--yes"], how);
    return stdout + stderr;
  }

  #until<T>(what: string, patience: typeof PATIENCE, find: (status: Status) => T | undefined): Promise<T> {
    return until(what, patience, async () => {
      const status = await this.client.status("shop");
      const states = status.datasources.map(({ member, state }) => `${member} is ${state}`);
      return find(status) ?? notYet(JSON.stringify([states, status.problems]));
    });
  }

  /** Waits until `ls` names setup for a problem, and types that on the first host that the remedy names. */
  async repair(wanted: string, on: Site<Server>): Promise<string> {
    const isNamed = ({ code, remedy = "" }: { code: string; remedy?: string | undefined }) =>
      code === wanted && /`rex agent setup --apply` on (\w+)/.exec(remedy)?.[1] === on.name;
    await this.#until(`${wanted} names setup on ${on.name}`, NOTICED, ({ problems }) => problems?.find(isNamed));
    return this.setup(on);
  }

  /** Waits until `ls` reports this problem, and returns its remedy. */
  untilRemedy(wanted: string): Promise<string> {
    return this.#until(wanted, NOTICED, ({ problems }) => problems?.find(({ code }) => code === wanted)?.remedy);
  }

  /** Waits until `ls` offers to reset the replication account, and types that. */
  async resetAccount(primary: Site<Server>): Promise<void> {
    const remedy = await this.untilRemedy("replication-refused");
    if (!remedy.includes(`--reset-account --apply\` on ${primary.name}, and`)) throw new Error(remedy);
    for (const site of [primary, ...this.sites.filter((each) => each !== primary)]) {
      const said = await this.setup(site, { isAccountReset: true });
      if (site === primary && said.includes("has another password")) throw new Error(said);
    }
  }

  /** Returns the primary and the replica. */
  untilHealthy(): Promise<[Site<Server>, Site<Server>]> {
    return this.#until("a healthy pair", PATIENCE, ({ primary, datasources, problems }) => {
      const isOnline = datasources.every(
        ({ state, replicator }) => state === "online" && replicator.state === "online",
      );
      const hasFault = problems.some(({ code }) =>
        /refused$|^no-service-table$|^commits-wait$|^sync-|^not-|errant/.test(code),
      );
      if (primary === null || !isOnline || hasFault) return undefined;
      return (primary === "db1" ? this.sites : this.sites.toReversed()) as [Site<Server>, Site<Server>];
    });
  }

  /** Returns the new primary and the new replica. */
  async switchOver(): Promise<[Site<Server>, Site<Server>]> {
    const [, replica] = await this.untilHealthy();
    await this.rex("switch");
    const roles = await this.untilHealthy();
    if (roles[0] !== replica) throw new Error(`${replica.name} has not become the primary`);
    return roles;
  }
}
