/** The entry points of `rex agent setup` and `rex agent remove`. Both print a plan, and `--apply` runs it. */
import { carryOut, type How, ownHost } from "./carry-out.ts";
import { planBackups } from "./backups.ts";
import type { Host } from "./host.ts";
import { planJoin } from "./join.ts";
import { serve, type ServiceVerb } from "./service.ts";
import { planTakeOver } from "./take-over.ts";
import { hasTerminal, readJoinLine } from "./terminal.ts";
import { rehearseUpgrade, type RehearsalOptions } from "./rehearse.ts";
import { planRemoval } from "./remove.ts";
import { planSetup } from "./setup.ts";
import type { SetupOptions } from "./server.ts";
import { SetupError } from "../../os/file-changes.ts";

/** The exit status is 0 if the plan was applied or shown, and 1 if something prevents it. */
export function setupMain(words: SetupOptions, how: How, host: Host = ownHost()): Promise<number> {
  const { join, backups } = words;
  if (backups !== undefined) return carryOut(host, how, () => planBackups(host, words, backups));
  if (words.isTakenOver === true) return carryOut(host, how, () => planTakeOver(host, words));
  if (join === undefined) return carryOut(host, how, () => planSetup(host, words));
  // Offer to apply the plan at once, so that the operator need not paste the join line a second time.
  const mayAsk = !how.apply && !how.json && hasTerminal();
  return carryOut(host, { ...how, mayAsk }, async () => planJoin(host, words, await readJoinLine(join)));
}

/** systemd would interpret 1 and 2 as the server's own exit statuses. */
const UNAVAILABLE = 69;

export async function serviceMain(verb: ServiceVerb, host: Host = ownHost()): Promise<number> {
  try {
    await serve(host, verb);
    return 0;
  } catch (error) {
    host.complain(`${error instanceof Error ? error.message : String(error)}\n`);
    return UNAVAILABLE;
  }
}

export function removeMain(
  how: How & { isPurged?: boolean; isForced?: boolean },
  host: Host = ownHost(),
): Promise<number> {
  return carryOut(host, how, () => {
    if (!host.container) return planRemoval(host, how);
    throw new SetupError([
      "a container's agent ends with its container: run `rex member remove`, then remove the container",
    ]);
  });
}

export function rehearseMain(words: RehearsalOptions, json: boolean, host: Host = ownHost()): Promise<number> {
  return rehearseUpgrade(host, words, json);
}
