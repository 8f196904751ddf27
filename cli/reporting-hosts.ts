/** Whose agents still need the coordinator that is about to be removed. */
import { setTimeout as pause } from "node:timers/promises";
import { withProgress } from "./progress.ts";
import { clientOf, type Session } from "./session.ts";

/** An agent that has just been removed counts as reporting for `silent_ms`. */
const PATIENCE_MS = 15_000;
const ASK_EVERY_MS = 500;

/** Each as `host@dataservice`. A standby, and a coordinator that another has replaced, have none. */
export async function reportingHosts(session: Session): Promise<string[]> {
  const pinned = { ...session.settings(), isPinned: true } as const;
  const client = clientOf({ ...session, settings: () => pinned });
  const look = async (): Promise<string[]> => {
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
  const untilNone = async (): Promise<string[]> => {
    const endMs = performance.now() + PATIENCE_MS;
    let hosts = await look();
    while (hosts.length > 0 && performance.now() < endMs) {
      await pause(ASK_EVERY_MS, undefined, { signal: session.signal });
      hosts = await look();
    }
    return hosts;
  };
  return withProgress(session, "waiting for the last agents to stop reporting", untilNone());
}
