/** Finds the hosts whose agents still need the coordinator that is about to be removed. */
import { poll } from "./poll.ts";
import { withProgress } from "./progress.ts";
import { getClient, type Session } from "./session.ts";

/** An agent that has just been removed still counts as reporting for `silent_ms`, so the check waits this long. */
const TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 500;

/** Returns the reporting hosts as `host@dataservice`. A standby or a superseded coordinator has none. */
export async function reportingHosts(session: Session): Promise<string[]> {
  const pinned = { ...session.settings(), isPinned: true } as const;
  const client = getClient({ ...session, settings: () => pinned });
  const listHosts = async (): Promise<string[]> => {
    const all = await Promise.all((await client.dataservices()).map((name) => client.status(name)));
    return all
      .filter(({ coordinator: { standing } }) => standing === undefined || standing === "taking-over")
      .flatMap(({ dataservice, datasources, routers }) =>
        [
          ...datasources.filter(({ manager }) => manager.state === "online").map(({ member }) => member),
          ...routers.filter(({ state }) => state !== "offline").map(({ host }) => host),
        ].map((host) => `${host}@${dataservice}`),
      );
  };
  const remaining = poll(listHosts, {
    until: (hosts) => hosts.length === 0,
    intervalMs: POLL_INTERVAL_MS,
    endMs: performance.now() + TIMEOUT_MS,
    signal: session.signal,
  });
  return withProgress(session, "waiting for the last agents to stop reporting", remaining);
}
