/** A dataservice with some settings: bootstrap, kill, recover, switch and provision, while an application writes. */
import { cpSync, existsSync, mkdirSync, statSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { runRex } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { clearDirectory } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { asSession, openClient } from "./client.ts";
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
  const writer = sweepWriter(cluster, changes);
  const step = async (name: string, work: () => Promise<unknown>) => {
    progress.step = name;
    await work();
    await writer.more(WRITES, WAIT.deadlineMs);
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
    await writer.stop({ isUrgent: true });
  }
  progress.step = "rows";
  for (const server of cluster.servers) await untilAllAt(server, { engine: cluster.database.engine, changes, writer });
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

function tableOf(engine: EngineName): string {
  return engine === "postgres" ? "public.swept" : "app.swept";
}

/** Writes through the connector. It creates its table in the same loop, so that a failure of that is retried too. */
function sweepWriter({ database: { engine }, connectorPort }: RealCluster, changes: readonly Change[]): Writer {
  const [table, kind] = [tableOf(engine), engine === "postgres" ? "" : " ENGINE = InnoDB"];
  const writer: Writer = new Writer({
    open: () => asSession(openClient(engine, { port: connectorPort }, changes)),
    insert: async (client, n) => {
      if (writer.acks.length === 0)
        await client.query(`CREATE TABLE IF NOT EXISTS ${table} (n INT PRIMARY KEY)${kind}`);
      await client.query(`INSERT INTO ${table} VALUES (${n})`);
    },
    pauseMs: WRITE_EVERY_MS,
    retryPauseMs: WRITE_EVERY_MS,
  });
  return writer;
}

async function untilAllAt(
  { member, port }: { member: string; port: number },
  { engine, changes, writer: { acknowledged } }: { engine: EngineName; changes: readonly Change[]; writer: Writer },
): Promise<void> {
  const { ask, close } = openClient(engine, { port }, changes);
  await until(`every acknowledged row on ${member}`, WAIT, async () => {
    const present = new Set((await ask(`SELECT n FROM ${tableOf(engine)}`)).map((row) => Number(row["n"])));
    const lost = acknowledged.filter((n) => !present.has(n));
    return lost.length === 0 || notYet(`${lost.length} of ${acknowledged.length} are missing`);
  }).finally(close);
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
