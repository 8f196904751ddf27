/** A dataservice with some settings: bootstrap, kill, recover, switch and provision, while an application writes. */
import { cpSync, existsSync, mkdirSync, statSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { runRex } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { clearDirectory } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { openClient } from "./client.ts";
import { type Change, shown } from "./plan.ts";
import { configure } from "./server.ts";
import type { CheckJson } from "../../../agent/engine/requirements.ts";

const WAIT = { deadlineMs: 60_000, everyMs: 100 };
const WRITE_EVERY_MS = 20;
/** Between two steps. */
const WRITES = 10;

export interface Outcome {
  /** The step that failed, and how; null if all worked. */
  failure: string | null;
  /** What `rex agent --check` held against the primary or a replica before the kill. */
  checks: CheckJson[];
}

/** After a failure the logs and events are copied to `logDirectory`. */
export async function runTrial(stage: Stage, changes: readonly Change[], logDirectory: string): Promise<Outcome> {
  const { database } = await stage.pristine();
  const progress = { step: "start", directory: "", checks: [] as CheckJson[] };
  let cluster: RealCluster | null = null;
  try {
    cluster = await stage.cluster({
      create: database.engine === "mysql" ? {} : { durability: "sync", sync: { k: 1, onLoss: "block" } },
      startServers: (members, pristine) => {
        progress.directory = dirname(dirname(members[0]?.dataDirectory ?? ""));
        for (const member of members) configure(member, pristine, changes);
        return startReadOnly(members, pristine);
      },
    });
    await exercise(cluster, changes, progress);
    return { failure: null, checks: progress.checks };
  } catch (error) {
    const failure = `${progress.step}: ${error instanceof Error ? error.message : String(error)}`;
    mkdirSync(logDirectory, { recursive: true });
    writeFileSync(join(logDirectory, "settings.txt"), `${changes.map(shown).join("\n")}\n`);
    if (cluster) await keepState(cluster, logDirectory);
    if (existsSync(progress.directory)) keepLogs(progress.directory, logDirectory);
    return { failure, checks: progress.checks };
  } finally {
    // A cluster that could not start has left its coordinator and some servers.
    if (cluster) await cluster.end();
    else if (existsSync(progress.directory)) await clearDirectory(progress.directory, { files: [], segments: [] });
  }
}

async function exercise(
  cluster: RealCluster,
  changes: readonly Change[],
  progress: { step: string; checks: CheckJson[] },
): Promise<void> {
  const writer = new Writer(cluster, changes);
  const step = async (name: string, work: () => Promise<unknown>) => {
    progress.step = name;
    await work();
    await writer.untilWritten();
  };
  const command = async (...words: string[]) => {
    const { status, stdout, stderr } = await cluster.rex(words);
    if (status !== 0) throw new Error(`rex ${words.join(" ")} exits with ${status}: ${stderr || stdout}`.trim());
    await cluster.untilOnline(undefined, WAIT.deadlineMs);
    await cluster.untilSettled();
  };
  try {
    await step("bootstrap", async () => {
      try {
        await cluster.untilOnline(undefined, WAIT.deadlineMs);
        await cluster.untilSettled();
      } finally {
        progress.checks = await failedChecks(cluster);
      }
      writer.start();
    });
    await step("kill", async () => {
      const { epoch } = await cluster.status();
      await cluster.host(FIRST_PRIMARY).kill();
      await cluster.untilPrimary({ afterEpoch: epoch });
    });
    await step("recover", () => command("datasource", FIRST_PRIMARY, "recover"));
    await step("switch", () => command("switch", "to", FIRST_PRIMARY));
    // A recovery runs the programs that copy a server only when its log has diverged.
    await step("provision", () => command("datasource", "db3", "provision"));
  } finally {
    await writer.stop();
  }
  progress.step = "rows";
  for (const server of cluster.servers) await writer.untilAllAt(server);
  await cluster.untilOnline(undefined, WAIT.deadlineMs);
}

async function failedChecks(cluster: RealCluster): Promise<CheckJson[]> {
  const failed: CheckJson[] = [];
  for (const host of [FIRST_PRIMARY, "db2"]) {
    const { stdout, stderr } = await runRex(["agent", "--config", cluster.host(host).configPath, "--check", "--json"]);
    if (stdout === "") throw new Error(`--check on ${host} printed nothing: ${stderr}`);
    failed.push(...(JSON.parse(stdout) as { checks: CheckJson[] }).checks.filter(({ ok }) => !ok));
  }
  return failed;
}

/** Writes numbered rows through the connector, and remembers which were acknowledged. */
class Writer {
  readonly #cluster: RealCluster;
  readonly #changes: readonly Change[];
  readonly #table: string;
  readonly #acknowledged: number[] = [];
  #lastError = "none";
  #isStopped = false;
  #running: Promise<void> | null = null;
  readonly #client;

  constructor(cluster: RealCluster, changes: readonly Change[]) {
    this.#cluster = cluster;
    this.#changes = changes;
    this.#table = cluster.database.engine === "postgres" ? "public.swept" : "app.swept";
    this.#client = openClient(cluster.database.engine, { port: cluster.connectorPort }, changes);
  }

  start(): void {
    this.#running = this.#write();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#client.close();
    await this.#running;
  }

  async untilWritten(): Promise<void> {
    const wanted = this.#acknowledged.length + WRITES;
    await until(
      "writes",
      WAIT,
      () => this.#acknowledged.length >= wanted || notYet(`the last error is ${this.#lastError}`),
    );
  }

  async untilAllAt({ member, port }: { member: string; port: number }): Promise<void> {
    const { ask, close } = openClient(this.#cluster.database.engine, { port }, this.#changes);
    await until(`every acknowledged row on ${member}`, WAIT, async () => {
      const present = new Set((await ask(`SELECT n FROM ${this.#table}`)).map((row) => Number(row["n"])));
      const lost = this.#acknowledged.filter((n) => !present.has(n));
      return lost.length === 0 || notYet(`${lost.length} of ${this.#acknowledged.length} are missing`);
    }).finally(close);
  }

  async #write(): Promise<void> {
    const kind = this.#cluster.database.engine === "postgres" ? "" : " ENGINE = InnoDB";
    for (let n = 1; !this.#isStopped; n += 1) {
      try {
        if (this.#acknowledged.length === 0)
          await this.#client.ask(`CREATE TABLE IF NOT EXISTS ${this.#table} (n INT PRIMARY KEY)${kind}`);
        await this.#client.ask(`INSERT INTO ${this.#table} VALUES (${n})`);
        this.#acknowledged.push(n);
      } catch (error) {
        this.#lastError = String(error);
        this.#client.close();
      }
      await pause(WRITE_EVERY_MS);
    }
    this.#client.close();
  }
}

async function keepState(cluster: RealCluster, logDirectory: string): Promise<void> {
  const status = await cluster.status().catch(String);
  writeFileSync(join(logDirectory, "status.json"), JSON.stringify(status, null, 2));
  const events = await cluster.client.events(DATASERVICE, 0).then(
    (page) => page.events,
    (error: unknown) => [String(error)],
  );
  writeFileSync(join(logDirectory, "events.jsonl"), events.map((event) => `${JSON.stringify(event)}\n`).join(""));
}

function keepLogs(from: string, to: string): void {
  const filter = (path: string) => {
    const name = basename(path);
    return (
      name.endsWith(".log") ||
      (!name.startsWith("data") && statSync(path, { throwIfNoEntry: false })?.isDirectory() === true)
    );
  };
  cpSync(from, to, { recursive: true, filter });
}
