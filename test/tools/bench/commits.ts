/** Commits a second under `sync 1`, beside the server's own synchronous replication: see `--help`. */
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { median } from "../../support/harness/figures.ts";
import type { RealHost } from "../../support/harness/host.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { makeDirectory } from "../../support/harness/pristine.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { queryAsAdmin } from "../../support/harness/workload/servers.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { makeServers, startReplicated } from "./failover/replicated.ts";
import { parseEngineOption, parseWholeNumber } from "../../support/harness/options.ts";
import { giveCertificate } from "../../support/harness/server-certificate.ts";
import { startReadOnly } from "../../support/harness/server.ts";

const HELP = `Usage: node scripts/run.mjs test/tools/bench/commits.ts [--engine postgres|mariadb|mysql] [--runs 7] [--tls]

Three servers under Interrex with \`sync 1\`, and three without it whose commits wait until one replica has synced them, take turns.
Clients connect directly. Small: 8 clients insert a row each. Bulk: one inserts 1,000 rows of 1 kB at a time.
With --tls, Interrex's servers get a certificate and replicate with TLS. The others never do.
`;
const PATIENCE = { deadlineMs: 300_000, everyMs: 50 };
/** Well within what a paused dataservice tolerates. */
const RUN_MS = 2_000;
const CALM_MS = 1_500;
const TEN = `(SELECT 0 AS n${" UNION ALL SELECT 0".repeat(9)})`;
const LOADS = {
  small: { clients: 8, sql: "INSERT INTO loaded (body) VALUES ('x')" },
  bulk: { clients: 1, sql: `INSERT INTO loaded (body) SELECT repeat('x', 1000) FROM ${TEN} a, ${TEN} b, ${TEN} c` },
};

const RECONNECT = ["SET GLOBAL sync_relay_log = 1", "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"];
const plugin = (side: string): string[] => [
  "SET GLOBAL super_read_only = 0",
  `INSTALL PLUGIN rpl_semi_sync_${side} SONAME 'semisync_${side}.so'`,
  `SET GLOBAL rpl_semi_sync_${side}_enabled = 1`,
];
const OWN_SYNC = {
  postgres: {
    primary: ["ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'", "SELECT pg_reload_conf()"],
    replica: [],
  },
  mariadb: {
    primary: ["SET GLOBAL rpl_semi_sync_master_enabled = 1, GLOBAL rpl_semi_sync_master_timeout = 3600000"],
    replica: ["SET GLOBAL rpl_semi_sync_slave_enabled = 1", ...RECONNECT],
  },
  mysql: {
    primary: [...plugin("source"), "SET GLOBAL rpl_semi_sync_source_timeout = 3600000"],
    replica: [...plugin("replica"), ...RECONNECT],
  },
};

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    runs: { type: "string", default: "7" },
    tls: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const database = parseEngineOption(values.engine);
const runs = parseWholeNumber("runs", values.runs);

async function ask(member: RealMember | undefined, sql: string): Promise<unknown> {
  return (await withClient(database, { port: member?.port ?? 0, ...PATIENCE }, (client) => client.query(sql)))
    .rows[0]?.["value"];
}

/** Returns when the replicas have applied all of it. */
async function commitsPerSecond(
  [primary, ...replicas]: RealMember[],
  { clients, sql }: typeof LOADS.small,
  paused: RealHost[],
): Promise<number> {
  for (const host of paused) await host.freeze();
  const beganMs = performance.now();
  let commits = 0;
  const write = () =>
    withClient(database, { port: primary?.port ?? 0, ...PATIENCE }, async (client) => {
      for (; performance.now() - beganMs < RUN_MS; commits += 1) await client.query(sql);
    });
  await Promise.all(Array.from({ length: clients }, write));
  const rate = (1_000 * commits) / (performance.now() - beganMs);
  for (const host of paused) host.thaw();
  const newest = "SELECT max(id) AS value FROM loaded";
  const last = await ask(primary, newest);
  for (const replica of replicas)
    await until(replica.name, PATIENCE, async () => (await ask(replica, newest)) === last);
  return rate;
}

buildAgent();
const stage = await Stage.open(console.error, database);
for (const name of ["SIGINT", "SIGTERM"] as const)
  process.once(name, () => void stage.end().then(() => process.exit(1)));
try {
  const cluster = await stage.cluster({
    create: { durability: "sync" },
    startServers: (members, pristine) => {
      for (const member of values.tls ? members : []) giveCertificate(database, member);
      return startReadOnly(members, pristine);
    },
  });
  const plan = { ...(await stage.pristine()), directory: makeDirectory(join(stage.tempdir, "bare")) };
  const bare = await makeServers(plan, database);
  await startReplicated(bare, plan, database);
  for (const [index, member] of bare.entries())
    for (const sql of OWN_SYNC[database.engine][index === 0 ? "primary" : "replica"])
      await queryAsAdmin(database, member, sql);
  await cluster.untilOnline();
  await cluster.untilSettled();
  const systems = [cluster.servers.map(({ member }) => cluster.member(member)), bare];
  const key = database === POSTGRES ? "bigserial" : "bigint AUTO_INCREMENT";
  for (const [primary] of systems) await ask(primary, `CREATE TABLE loaded (id ${key} PRIMARY KEY, body text)`);
  console.log("| commits a second | Interrex | the server's own | ratio |\n|---|---|---|---|");
  for (const [name, load] of Object.entries(LOADS)) {
    const series = systems.map((members) => ({ members, rates: [] as number[] }));
    for (let run = 0; run < runs; run += 1) {
      console.error(`${name}: run ${run + 1} of ${runs}`);
      for (const { members, rates } of run % 2 === 0 ? series : series.toReversed()) {
        // Otherwise the bare servers would pay for the agents too.
        const idle = members === bare ? [...cluster.hosts.values()] : [];
        rates.push(await commitsPerSecond(members, load, idle));
        // Or Interrex would pay for the fast polls after that pause.
        if (members === bare) await pause(CALM_MS);
      }
    }
    const [ours = 0, own = 0] = series.map(({ rates }) => median(rates));
    console.log(`| ${name} | ${ours.toFixed(1)} | ${own.toFixed(1)} | ${Math.round((100 * ours) / own)} % |`);
  }
} finally {
  await stage.end();
}
