/** Measures how long a switch makes another client wait, beside workers that need two sessions of one pool. */
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { median } from "../../support/harness/figures.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { startWorkloadCluster } from "../../support/harness/workload/servers.ts";
import { startSharedPool, WORKERS } from "../../support/harness/workload/shared-pool.ts";

const SWITCHES = 30;

const stage = await Stage.open(console.error, POSTGRES);
try {
  const cluster = await startWorkloadCluster(stage, { hasData: false, count: 2 });
  await cluster.untilOnline();
  const { client } = POSTGRES.open(cluster.connectorPort);
  await client.connect();
  await client.query(POSTGRES.sql.createDirect);
  let lastNumber = 0;
  for (const second of [[], ["write"]]) {
    const { seen, stop } = startSharedPool(cluster, second);
    const waits: number[] = [];
    while (waits.length < SWITCHES) {
      const before = seen.commits;
      await until("commits", () => seen.commits > before + 4 * WORKERS);
      await cluster.untilSettled();
      const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
      const other = { longestMs: 0, isOver: false };
      const switched = untilSwitched(cluster, op).finally(() => (other.isOver = true));
      while (!other.isOver) {
        const sinceMs = performance.now();
        await client.query(POSTGRES.sql.direct, [(lastNumber += 1)]);
        other.longestMs = Math.max(other.longestMs, performance.now() - sinceMs);
      }
      await switched;
      waits.push(other.longestMs);
    }
    await stop();
    const figures = `median ${median(waits).toFixed(0)} ms, at most ${Math.max(...waits).toFixed(0)} ms`;
    console.log(`${second.length > 0 ? "with" : "without"} a second session: ${figures}, ${seen.errors.length} errors`);
  }
} finally {
  await stage.end();
}
