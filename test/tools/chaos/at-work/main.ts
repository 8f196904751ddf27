/** `npm run chaos:work`: docs/internals/testing.md describes it. */
import { setTimeout as pause } from "node:timers/promises";
import { Command, Option } from "commander";
import { buildAgent } from "../../../support/harness/build-agent.ts";
import { parseSelection, parseEngineOption, parseWholeNumber } from "../../../support/harness/options.ts";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster } from "../../../support/harness/cluster.ts";
import { withClient } from "../../../support/harness/database.ts";
import { runRex } from "../../../support/harness/rex.ts";
import { Stage } from "../../../support/harness/stage.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import { IdleSessions, workloadWriter } from "../../../support/harness/workload/clients.ts";
import { Workload } from "../../../support/harness/workload/jobs.ts";
import { queryAsAdmin, startWorkloadCluster } from "../../../support/harness/workload/servers.ts";
import { type Episode, EPISODES } from "./episodes.ts";

/** What takes longer hangs. */
const PATIENCE = { deadlineMs: 600_000, everyMs: 500 };
/** The time for a fault to show in the status. */
const NOTICE_MS = 3_000;
const DELAY = {
  postgres: ["ALTER SYSTEM SET recovery_min_apply_delay = '20s'", "SELECT pg_reload_conf()"],
  mariadb: ["STOP SLAVE", "CHANGE MASTER TO master_delay = 20", "START SLAVE"],
  mysql: ["STOP REPLICA SQL_THREAD", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 20", "START REPLICA SQL_THREAD"],
};

const options = new Command("npm run chaos:work --")
  .description(
    "Runs operations and faults against a large, busy database, on this machine. Exit status 1: a check has failed.",
  )
  .addOption(
    new Option("--engine <name>", "the database server").choices(["postgres", "mariadb", "mysql"]).default("postgres"),
  )
  .addOption(new Option("--members <n>", "how many").choices(["2", "3"]).default("3"))
  .addOption(new Option("--delayed", "db3 is a delayed replica").conflicts("members"))
  .option("--minutes <n>", "no episode begins later (default: each comes once)")
  .option("--only <episodes>", `with commas between: ${Object.keys(EPISODES).join(", ")}`)
  .parse()
  .opts<{ engine: string; members: string; delayed?: true; minutes?: string; only?: string }>();

const delayed = options.delayed && "db3";
const hasThird = options.members === "3" && !delayed;
const names = parseSelection(options.only, Object.keys(EPISODES)).filter(
  (name) => hasThird || !EPISODES[name]?.needsThird,
);
const minutes = options.minutes === undefined ? null : parseWholeNumber("minutes", options.minutes);
const database = parseEngineOption(options.engine);

function fail(text: string): void {
  console.log(`FAILED: ${text}`);
  process.exitCode = 1;
}

async function rex(cluster: RealCluster, line: string): Promise<void> {
  const how = { environment: cluster.rexEnvironment(), timeoutMs: PATIENCE.deadlineMs };
  const { status, stdout, stderr } = await runRex([...line.split(" "), "--yes", "--wait", "600"], how);
  if (status !== 0) throw new Error(`rex ${line}:\n${stdout}${stderr}`);
}

function untilWell(cluster: RealCluster) {
  return until("the end of all operations", PATIENCE, async () => {
    const status = await cluster.untilOnline(() => [], PATIENCE.deadlineMs);
    return status.operation ? notYet(JSON.stringify(status.operation)) : status;
  });
}

/** Returns what has gone wrong with the members, and the events. */
async function play(
  cluster: RealCluster,
  { play: act, ends, strikes }: Episode,
): Promise<{ wrong: string[]; story: string[] }> {
  const before = await untilWell(cluster);
  let { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  const other = cluster.servers.find(({ member }) => member !== before.primary && member !== delayed);
  const hosts = { primary: cluster.host(before.primary ?? ""), replica: cluster.host(other?.member ?? "") };
  const wrong: string[] = [];
  await act({ cluster, ...hosts, rex: (line) => rex(cluster, line) }).catch((error: Error) =>
    wrong.push(error.message),
  );
  await pause(NOTICE_MS);
  const reigns = (await untilWell(cluster)).epoch - before.epoch;
  if (reigns > (ends ? 1 : 0)) wrong.push(`${reigns} reigns have ended`);
  const mayFail = (name: unknown) =>
    strikes === "all" || (strikes && hosts[strikes].name === name) || (ends && name === delayed);
  const story: string[] = [];
  for (
    let events;
    ({ events } = await cluster.client.events(DATASERVICE, last)).events.length > 0;
    last += events.length
  )
    for (const { kind, data, wallMs } of events) {
      story.push(`  ${new Date(wallMs).toISOString()} ${kind} ${JSON.stringify(data)}`);
      if (kind === "datasource-changed" && data["to"] === "failed" && !mayFail(data["member"]))
        wrong.push(JSON.stringify(data));
    }
  return { wrong, story };
}

async function checkRows(cluster: RealCluster, acknowledged: number[]): Promise<void> {
  for (const { member, port } of cluster.servers)
    await until(`every acknowledged row on ${member}`, PATIENCE, async () => {
      const { rows } = await withClient(database, { port, ...PATIENCE }, (client) =>
        client.query("SELECT n FROM direct"),
      );
      const present = new Set(rows.map(({ n }) => Number(n)));
      const lost = acknowledged.filter((n) => !present.has(n));
      return lost.length === 0 || notYet(`it lacks ${lost.length}`);
    });
  console.log(`every member has all ${acknowledged.length} acknowledged rows`);
}

async function run(cluster: RealCluster): Promise<void> {
  if (delayed) await rex(cluster, `member set ${delayed} never-primary on`);
  if (delayed) for (const sql of DELAY[database.engine]) await queryAsAdmin(database, cluster.member(delayed), sql);
  const [crowd, work] = [new IdleSessions(cluster, { size: 1_000, hasTenants: true }), new Workload(cluster)];
  await Promise.all([crowd.replenish(), work.dirtyCache()]);
  const writers = [true, false].map((reconnects) => workloadWriter(cluster, { reconnects }));
  work.startRoutine();
  work.startBatches();
  const endMs = performance.now() + (minutes ?? 0) * 60_000;
  for (let turn = 0; minutes === null ? turn < names.length : performance.now() < endMs; turn += 1) {
    const [name, beganMs] = [names[turn % names.length]!, performance.now()];
    const episode = EPISODES[name]!;
    const { wrong, story } = await play(cluster, episode);
    const waitMs = Math.max(...(await Promise.all(writers.map((each) => each.longestWaitMs()))));
    const [cut, errors] = [
      await crowd.replenish(),
      writers.flatMap((each) => each.errors.splice(0).map(({ message }) => message)),
    ];
    if (episode.ends !== "failover")
      wrong.push(...new Set(errors), ...(cut > 0 ? [`${cut} idle sessions were cut`] : []));
    console.log(
      `${name}: ${Math.round((performance.now() - beganMs) / 1_000)} s, and a write waited for ${(waitMs / 1_000).toFixed(1)} s`,
    );
    if (wrong.length > 0) console.error(story.join("\n"));
    for (const text of wrong) fail(`${name}: ${text}`);
  }
  await Promise.all([work.stop(), ...writers.map((each) => each.stop({ isUrgent: true }))]);
  console.log(`jobs done: ${[...work.done].map((entry) => entry.join(" ")).join(", ")}`);
  await checkRows(
    cluster,
    writers.flatMap(({ acknowledged }) => acknowledged),
  );
}

buildAgent();
const stage = await Stage.open(console.error, database);
for (const name of ["SIGINT", "SIGTERM"] as const)
  process.once(name, () => void stage.end().then(() => process.exit(2)));
console.error(`starting the servers in ${stage.tempdir}`);
await startWorkloadCluster(stage, {
  hasData: true,
  count: Number(options.members),
  create: { durability: "sync", sync: { k: 1, onLoss: "block" }, settings: { ...MANY_FAILOVERS, autoRebuild: true } },
})
  .then(run)
  .catch((error: Error) => fail(error.message));
await stage.end();
// After a failure, clients may still be trying to connect.
process.exit();
