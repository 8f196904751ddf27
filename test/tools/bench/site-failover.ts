/** How long `failover to site` takes: see `--help`. */
import { parseArgs } from "node:util";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster } from "../../support/harness/cluster.ts";
import { median } from "../../support/harness/figures.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { DirectApplication } from "./failover/writer.ts";
import { parseEngineOption, parseWholeNumber } from "../../support/harness/options.ts";

const SITES = { east: ["db1", "db2"], west: ["db3", "db4"] } as const;
const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 50 };

const HELP = `Usage: node scripts/run.mjs test/tools/bench/site-failover.ts [OPTIONS]

Two sites have two members each, and commits wait for the other site. All processes of the active site are killed. When the
coordinator asks for an operator, \`rex failover to site\` is run. The time is from the start of that console to the next write of a direct client.

  --engine NAME   postgres (default), mariadb or mysql
  --runs N        so many failovers, back and forth on the same servers (default 10)
  --help          this text
`;

async function rex(cluster: RealCluster, line: string): Promise<void> {
  const { status, stdout, stderr } = await cluster.rex([...line.split(" "), "--yes"]);
  if (status !== 0) throw new Error(`rex ${line}: ${stdout}${stderr}`);
}

function untilAcknowledgedBy(cluster: RealCluster, members: readonly string[]): Promise<string> {
  return until("the sync set", POLL_LIMITS, async () => {
    const { durability, operation, primary } = await cluster.status();
    const isSo = !operation && durability.settled && durability.members.join() === members.join();
    return isSo && primary !== null ? primary : notYet(JSON.stringify(durability));
  });
}

/** Resolves with the seconds until the first write, when the lost site is back. */
async function measure(cluster: RealCluster, lost: keyof typeof SITES, next: keyof typeof SITES): Promise<number> {
  const primary = await untilAcknowledgedBy(cluster, SITES[next]);
  const hosts = SITES[lost].map((name) => cluster.host(name));
  const writer = new DirectApplication(cluster.servers, cluster.database);
  await writer.start(cluster.servers.find(({ member }) => member === primary)!);
  let tookMs: number;
  try {
    await Promise.all(hosts.map((host) => host.crash()));
    await until("the lost site", POLL_LIMITS, async () => {
      const { problems } = await cluster.status();
      return problems.some(({ code }) => code === "no-candidate-in-site");
    });
    const beganMs = performance.now();
    await rex(cluster, `failover to site ${next}`);
    tookMs = await until("a write", POLL_LIMITS, () => {
      const first = writer.acks.find(({ ackedAtMs }) => ackedAtMs > beganMs);
      return first ? first.ackedAtMs - beganMs : null;
    });
  } finally {
    await writer.stop();
  }
  const backWallMs = Date.now();
  await Promise.all(hosts.map((host) => host.startAgent()));
  await until("all agents", POLL_LIMITS, async () => {
    const { datasources } = await cluster.status();
    const areBack = datasources.every(({ observedAfterWallMs }) => (observedAfterWallMs ?? 0) > backWallMs);
    return areBack;
  });
  await rex(cluster, "recover");
  await cluster.untilOnline();
  return tookMs / 1_000;
}

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    runs: { type: "string", default: "10" },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const [database, runs] = [parseEngineOption(values.engine), parseWholeNumber("runs", values.runs)];
buildAgent();
const stage = await Stage.open(console.error, database);
for (const name of ["SIGINT", "SIGTERM"] as const)
  process.once(name, () => void stage.end().then(() => process.exit(1)));
try {
  const cluster = await stage.cluster({ create: { settings: MANY_FAILOVERS } });
  await cluster.untilOnline();
  const { token } = await cluster.client.addMember(DATASERVICE, { name: "db4" });
  await cluster.addMember("db4", token, await stage.pristine());
  await cluster.untilOnline();
  for (const [site, members] of Object.entries(SITES)) await rex(cluster, `site set ${site} ${members.join()}`);
  for (const line of ["set sync_site remote", "set durability sync 1"]) await rex(cluster, line);
  const seconds: number[] = [];
  for (let run = 0; run < runs; run += 1) {
    seconds.push(await (run % 2 === 0 ? measure(cluster, "east", "west") : measure(cluster, "west", "east")));
    console.error(`run ${run + 1} of ${runs}: ${seconds.at(-1)?.toFixed(2)} s`);
  }
  const [middle, longest] = [median(seconds), Math.max(...seconds)].map((each) => each.toFixed(2));
  console.log(`${database.title}: median ${middle} s, longest ${longest} s, ${runs} runs`);
} finally {
  await stage.end();
}
