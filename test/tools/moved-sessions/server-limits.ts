/** Runs into a server's limits while the connector takes snapshots and reads catalogs as often as it will. Spec: KEEP-9 */
import { setTimeout as pause } from "node:timers/promises";
import type { Answer } from "./history.ts";
import type { Rig } from "./rig.ts";

/** The idle timeouts of the histories are a second long. */
const IDLE_DEADLINE_MS = 20_000;
const LOGINS = 20;

async function besideSnapshots(rig: Rig, work: () => Promise<Answer>): Promise<Answer> {
  const done = new AbortController();
  const snapshots = async (): Promise<void> => {
    while (!done.signal.aborted) await rig.takeSnapshots().then(() => pause(5));
  };
  const [answer] = await Promise.all([work().finally(() => done.abort()), snapshots()]);
  return answer;
}

/** Waits until the server ends an idle session. `isOpen` asks the server in another session. */
export function outwaitIdleTimeout(rig: Rig, isOpen: () => Promise<boolean>): Promise<Answer> {
  return besideSnapshots(rig, async () => {
    for (const sinceMs = performance.now(); performance.now() - sinceMs < IDLE_DEADLINE_MS; await pause(50)) {
      if (await isOpen()) continue;
      // The connector may hold the client until it knows that no failover follows.
      const reports = setInterval(() => rig.reportPrimaryRunning(), 20);
      void rig.untilEmpty().finally(() => clearInterval(reports));
      return { lost: "idle" };
    }
    return { value: "the session is still open" };
  });
}

/** Uses the last connection that the account's limit allows, again and again. `logIn` returns whether it was let in. */
export function useLastConnection(rig: Rig, logIn: () => Promise<boolean>): Promise<Answer> {
  return besideSnapshots(rig, async () => {
    let refusals = 0;
    for (let count = 0; count < LOGINS; count += 1, await pause(count % 5)) if (!(await logIn())) refusals += 1;
    return { value: `${refusals} refused` };
  });
}
