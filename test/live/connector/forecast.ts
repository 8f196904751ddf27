import { isDeepStrictEqual } from "node:util";
import { type RealCluster, ROUTER } from "../../../harness/cluster.ts";
import { until } from "../../../harness/until.ts";

/** Waits until the API says that a switch would cut exactly these sessions of the router, by reason. */
export async function untilForecast(cluster: RealCluster, counts: Record<string, number>): Promise<void> {
  await until(`a switch would cut ${JSON.stringify(counts)}`, { deadlineMs: 60_000, everyMs: 100 }, async () => {
    const { wouldCut } = (await cluster.status()).routers.find(({ host }) => host === ROUTER) ?? {};
    const told = wouldCut && Object.fromEntries(wouldCut.map(({ reason, count }) => [reason, count]));
    return isDeepStrictEqual(told, counts) ? { found: true } : { missing: JSON.stringify(told ?? null) };
  });
}
