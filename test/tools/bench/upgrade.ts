/**
 * Measures `upgrade to` on a pair with 200 tables, beside a bare `pg_upgrade --link` of a copy with its stop and start.
 * The arguments are the number of runs, and the sizes of the data in MB.
 */
import { execFile } from "node:child_process";
import { availableParallelism } from "node:os";
import { dirname } from "node:path";
import { promisify } from "node:util";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { median } from "../../support/harness/figures.ts";
import { demoAccount } from "../../support/harness/postgres.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { sql, startUpgradable } from "../../support/harness/upgradable.ts";
import { NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { Writer } from "../../support/harness/writer.ts";

const TABLES = 200;
const ROWS_PER_MB = 900;
const LIMITS = { deadlineMs: 900_000, everyMs: 10, isMeasured: true };

/** Returns for how long a server without Interrex takes no writes. */
async function measureBare(cluster: RealCluster): Promise<number> {
  const { dataDirectory, port } = cluster.member("db1");
  const options = {
    cwd: dirname(dataDirectory),
    env: { PATH: "/usr/bin:/bin", LC_ALL: "C" },
    ...(await demoAccount()),
  };
  const run = (commands: string) => promisify(execFile)("sh", ["-ec", commands], options);
  const [old, fresh] = [OLD.binDirectory, NEW.binDirectory];
  const start = `-l bare.log -o "-h '' -k $PWD" start`;
  await run(`${old}/pg_basebackup -h 127.0.0.1 -p ${port} -U postgres -c fast -D bare-old
    rm -f bare-old/standby.signal; : > bare-old/postgresql.auto.conf; : > bare-old/postgresql.conf
    ${fresh}/initdb -D bare-new -E UTF8 --locale=C -U postgres -A trust --data-checksums
    ${old}/pg_ctl -D bare-old ${start}; sync`);
  const sinceMs = performance.now();
  await run(`${old}/pg_ctl -D bare-old stop
    ${fresh}/pg_upgrade --link -j ${availableParallelism()} -b ${old} -d bare-old -D bare-new -U postgres
    ${fresh}/pg_ctl -D bare-new ${start}`);
  const tookMs = performance.now() - sinceMs;
  await run(`${fresh}/pg_ctl -D bare-new stop; rm -r bare-old bare-new; sync`);
  return tookMs;
}

async function measure(stage: Stage, megabytes: number) {
  const { cluster, stop } = await startUpgradable(stage, { count: 2 });
  const rows = Math.round((megabytes * ROWS_PER_MB) / TABLES);
  for (let table = 0; table < TABLES; table += 1)
    await sql(
      cluster.connectorPort,
      `create table t${table} (id int primary key, note text);
      insert into t${table} select n, repeat(md5(n::text), 32) from generate_series(1, ${rows}) n`,
    );
  await sql(cluster.connectorPort, "vacuum analyze");
  const bareMs = await measureBare(cluster);
  const writer = new Writer({ open: () => POSTGRES.open(cluster.connectorPort), pauseMs: 5 });
  await writer.createTable();
  writer.start();
  await writer.longestWaitMs();
  const { op } = await cluster.client.command(DATASERVICE, { command: "upgrade", version: NEW.major });
  await until("the pause", LIMITS, async () => (await cluster.status()).operation?.step !== "checking");
  const pausedMs = performance.now();
  const isAcknowledging = `select from pg_stat_replication
    where state = 'streaming' and current_setting('server_version_num')::int >= ${NEW.major}0000`;
  await until("a replica", { ...LIMITS, everyMs: 100 }, async () => {
    const found = await sql(cluster.connectorPort, isAcknowledging).catch(() => []);
    return found.length > 0;
  });
  const unprotectedMs = performance.now() - pausedMs;
  const { transcript } = await untilSwitched(cluster, op);
  const pauseMs = await writer.longestWaitMs();
  await Promise.all([writer.stop(), stop()]);
  if (writer.errors.length > 0 || /Cloning/.test(transcript.join())) throw new Error(transcript.join("\n"));
  return { bareMs, pauseMs, unprotectedMs };
}

const [runs = 3, ...sizes] = process.argv.slice(2).map(Number);
for (const megabytes of sizes.length > 0 ? sizes : [100, 5_000]) {
  const results: Awaited<ReturnType<typeof measure>>[] = [];
  while (results.length < runs) {
    const stage = await Stage.open(console.error, POSTGRES);
    try {
      results.push(await measure(stage, megabytes));
    } finally {
      await stage.end();
    }
  }
  const seconds = (key: keyof (typeof results)[0]): string =>
    (median(results.map((each) => each[key])) / 1_000).toFixed(1);
  console.log(
    `${megabytes} MB: bare ${seconds("bareMs")} s, without writes ${seconds("pauseMs")} s, until a replica streams ${seconds("unprotectedMs")} s`,
  );
}
