/** What the meter measures. Each scenario has a workerd of its own, so that all can run side by side. */
import { once } from "node:events";
import { chmodSync, mkdirSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { StartAgents } from "#shared/domain/coordinator-check.ts";
import { DEFAULT_SETTINGS, type Settings } from "#shared/domain/settings.ts";
import { computeTimingChange, type TimingName } from "#shared/domain/timing.ts";
import { launchBrowser, Visitor } from "../../../servers/interfaces/browser.ts";
import { OwnedChild } from "../../../support/harness/child.ts";
import { DATASERVICE, FIRST_PRIMARY } from "../../../support/harness/cluster.ts";
import { clientFor, RealCoordinator } from "../../../support/harness/coordinator.ts";
import { runRex } from "../../../support/harness/rex.ts";
import { Stage } from "../../../support/harness/stage.ts";
import { clearDirectory, makeTempdir } from "../../../support/harness/tempdir.ts";
import { createToken } from "../../../support/harness/tokens.ts";
import { until } from "../../../support/harness/until.ts";
import {
  addScaled,
  buildMeteredWorker,
  makeStorageFail,
  measureDuring,
  type Measurement,
  METERED_REX,
  type TimedMeasurement,
} from "./runtime.ts";

export const SCENARIOS = ["rest", "page", "hidden", "follow", "standby", "incident", "failing"] as const;
export type ScenarioName = (typeof SCENARIOS)[number];

export interface MeterOptions {
  checkout: string;
  agents: number;
  minutes: number;
}

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
/** A bootstrap is followed by a few quick polls and by the first deliveries. */
const SETTLE_MS = 15_000;
/**
 * An idle event stream ends after a minute, and clients and failing agents slow down in steps. Real agents check their
 * hosts after a minute, and then only every four hours.
 */
const CLIENT_SETTLE_MS = 90_000;
const STEP = { deadlineMs: 120_000, everyMs: 1_000 };
const REQUEST_TIMEOUT_MS = 10_000;
const END_GRACE_MS = 1_000;

export class Meter {
  readonly #options: MeterOptions;
  readonly #tempdir = makeTempdir();
  readonly #ended = new AbortController();
  /** These are called in reverse order. */
  readonly #cleanups: (() => unknown)[] = [];
  #built: Promise<void> | null = null;

  constructor(options: MeterOptions) {
    this.#options = options;
  }

  /** Runs a scenario, and returns what a whole day of it uses. */
  async measure(scenario: ScenarioName, timing: TimingName): Promise<Measurement & { coordinator: RealCoordinator }> {
    await (this.#built ??= buildMeteredWorker(this.#options.checkout, join(this.#tempdir, "worker")));
    const settings = computeTimingChange(timing, DEFAULT_SETTINGS);
    if (scenario === "incident") return this.#measureIncident(settings);
    const directory = join(this.#tempdir, `${scenario}-${timing}`);
    const coordinator = await this.#startSimulated(directory, settings);
    await this.#monitor(coordinator);
    if (scenario === "page" || scenario === "hidden") await this.#openPage(coordinator, scenario === "hidden");
    if (scenario === "follow") await this.#followEvents(coordinator, directory);
    if (scenario === "standby") await this.#startStandby(coordinator, directory);
    if (scenario === "failing") {
      // The agents retry at the interval that they last had, so they must be at rest first.
      await this.#pause(SETTLE_MS);
      await makeStorageFail(coordinator);
    }
    await this.#pause(scenario === "rest" ? SETTLE_MS : CLIENT_SETTLE_MS);
    const counted = await this.#count(coordinator);
    return { ...addScaled(null, counted, DAY_MS / counted.ms), coordinator };
  }

  async end(): Promise<void> {
    this.#ended.abort();
    for (let cleanup = this.#cleanups.pop(); cleanup; cleanup = this.#cleanups.pop()) await cleanup();
    await clearDirectory(this.#tempdir, { files: [], segments: [] });
  }

  /** This needs real agents and servers, because simulated ones can neither recover nor make a backup. */
  async #measureIncident(settings: Partial<Settings>): Promise<Measurement & { coordinator: RealCoordinator }> {
    const stage = await Stage.open((text) => process.stderr.write(`${text}\n`));
    this.#cleanups.push(() => stage.end());
    const backups = join(stage.tempdir, "backups");
    mkdirSync(backups);
    // The servers run under another account.
    chmodSync(backups, 0o777);
    const cluster = await stage.cluster({
      count: Math.min(3, Math.max(2, this.#options.agents - 1)),
      create: { settings },
      server: {
        backup_tool: "command",
        backup_directory: backups,
        backup_command: 'pg_basebackup -D "$INTERREX_TARGET_DIRECTORY" -c fast -N',
      },
      coordinatorRex: METERED_REX,
      agentRex: this.#rex,
    });
    const { coordinator } = cluster;
    const { epoch } = await cluster.untilOnline();
    await this.#monitor(coordinator);
    await this.#pause(CLIENT_SETTLE_MS);
    const rest = await this.#count(coordinator);
    const type = async (...args: string[]): Promise<void> => {
      const { status, stderr } = await cluster.rex(args);
      if (status !== 0) throw new Error(`rex ${args.join(" ")} failed: ${stderr}`);
    };
    const incident = await measureDuring(coordinator, async () => {
      await cluster.host(FIRST_PRIMARY).kill();
      await until("a failover", STEP, async () => {
        const status = await cluster.status();
        return status.epoch > epoch && status.primary !== null && status.operation === null;
      });
      await type("datasource", FIRST_PRIMARY, "recover");
      await type("datasource", FIRST_PRIMARY, "backup");
      await type("coordinator", "backup", join(stage.tempdir, "coordinator.json"));
      await this.#pause(SETTLE_MS);
    });
    return { ...addScaled(incident, rest, (DAY_MS - incident.ms) / rest.ms), coordinator };
  }

  async #startSimulated(directory: string, settings: Partial<Settings>): Promise<RealCoordinator> {
    const { checkout, agents: count } = this.#options;
    const coordinator = await RealCoordinator.start(directory, METERED_REX);
    this.#cleanups.push(() => coordinator.end());
    const client = clientFor(coordinator.url, coordinator.adminToken, this.#ended.signal);
    const members = Array.from({ length: count }, (_, index) => ({ name: `db${index + 1}` }));
    const { tokens } = await client.create({ name: DATASERVICE, members, primary: FIRST_PRIMARY, settings });
    const options: Parameters<StartAgents>[0] = {
      coordinator: coordinator.url,
      ca: undefined,
      dataservice: DATASERVICE,
      tokens,
      primary: FIRST_PRIMARY,
      // A slow poll on a busy machine would otherwise be repeated, and counted twice.
      timeoutMs: REQUEST_TIMEOUT_MS,
      fenceMs: DEFAULT_SETTINGS.fenceMs,
    };
    const agents = await OwnedChild.start({
      name: "the simulated agents",
      command: process.execPath,
      args: [join(import.meta.dirname, "agents.ts")],
      cwd: directory,
      env: { ...process.env, SIMULATED_AGENTS: JSON.stringify({ checkout, ...options }) },
      logFile: join(directory, "agents.log"),
    });
    this.#cleanups.push(() => agents.end(END_GRACE_MS));
    await until("the bootstrap", STEP, async () => {
      const { primary, datasources } = await client.status(DATASERVICE);
      return primary !== null && datasources.every(({ state }) => state === "online");
    });
    return coordinator;
  }

  /** Adds a heartbeat webhook, and scrapes the metrics once a minute. */
  async #monitor({ url, adminToken }: RealCoordinator): Promise<void> {
    const receiver = createServer((request, response) => request.resume().on("end", () => response.end()));
    await once(receiver.listen(0, "127.0.0.1"), "listening");
    this.#cleanups.push(() => receiver.close().closeAllConnections());
    const webhook = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`;
    const client = clientFor(url, adminToken, this.#ended.signal);
    await client.createWebhook(DATASERVICE, { url: webhook, template: "heartbeat" });
    const headers = { authorization: `Bearer ${adminToken}` };
    // A scrape that fails is billed all the same.
    const scrape = (): void =>
      void fetch(`${url}/metrics`, { headers, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) })
        .then((response) => response.text())
        .catch(() => {});
    scrape();
    const timer = setInterval(scrape, MINUTE_MS);
    this.#cleanups.push(() => clearInterval(timer));
  }

  async #openPage({ url, adminToken }: RealCoordinator, isHidden: boolean): Promise<void> {
    const browser = await launchBrowser();
    this.#cleanups.push(() => browser.close());
    const visitor = await Visitor.open(browser, url);
    await visitor.signIn((await createToken({ url, adminToken, dataservice: DATASERVICE }, { kind: "viewer" })).token);
    await visitor.untilHeadline(/./);
    if (!isHidden) return;
    // A headless browser never hides a page by itself.
    await visitor.page.evaluate(`
      Object.defineProperties(document, { hidden: { value: true }, visibilityState: { value: "hidden" } });
      document.dispatchEvent(new Event("visibilitychange"));`);
  }

  async #followEvents({ url, adminToken }: RealCoordinator, directory: string): Promise<void> {
    const child = await OwnedChild.start({
      name: "rex events --follow",
      command: process.execPath,
      args: [this.#rex, "events", "--follow"],
      cwd: directory,
      env: { ...process.env, REX_URL: url, REX_TOKEN: adminToken, REX_SERVICE: DATASERVICE },
      logFile: join(directory, "events.log"),
    });
    this.#cleanups.push(() => child.end(END_GRACE_MS));
    await until("the first events", STEP, () => child.logTail().includes("webhook-created"));
  }

  async #startStandby(coordinator: RealCoordinator, directory: string): Promise<void> {
    const backup = join(directory, "backup.json");
    const environment = { REX_URL: coordinator.url, REX_TOKEN: coordinator.adminToken };
    const { status, stderr } = await runRex(["coordinator", "backup", backup], { environment });
    if (status !== 0) throw new Error(`rex coordinator backup failed: ${stderr}`);
    const standby = await coordinator.beside(join(directory, "standby"), "--standby", backup, this.#rex);
    this.#cleanups.push(() => standby.end());
    await standby.start();
  }

  get #rex(): string {
    return join(this.#options.checkout, "cli", "rex.mjs");
  }

  /** Counts for whole minutes, so that each scrape and heartbeat has its true weight. */
  #count(coordinator: RealCoordinator): Promise<TimedMeasurement> {
    return measureDuring(coordinator, () => this.#pause(this.#options.minutes * MINUTE_MS));
  }

  #pause(ms: number): Promise<void> {
    return pause(ms, undefined, { signal: this.#ended.signal });
  }
}
