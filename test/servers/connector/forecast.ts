import { type RealCluster, ROUTER } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";

type Counts = Record<string, number>;

/** Waits until `isSo` holds for the sessions of the router that a switch would cut, by reason, and resolves with them. */
export function untilForecast(cluster: RealCluster, isSo: (counts: Counts) => boolean): Promise<Counts> {
  return until(`a switch would cut ${String(isSo)}`, { deadlineMs: 60_000, everyMs: 100 }, async () => {
    const { wouldCut } = (await cluster.status()).routers.find(({ host }) => host === ROUTER) ?? {};
    const found = wouldCut && Object.fromEntries(wouldCut.map(({ reason, count }) => [reason, count]));
    return found && isSo(found) ? found : notYet(JSON.stringify(found ?? null));
  });
}
