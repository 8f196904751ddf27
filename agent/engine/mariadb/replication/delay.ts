/**
 * The delay of a replica (`MASTER_DELAY`, `SOURCE_DELAY`). Clients wait for a replica that is to be promoted, so its delay ends. It gets
 * it back when it follows again.
 */
import type { Row } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import { keep, readKept } from "../server/kept.ts";
import { replicaStatus } from "./replica-status.ts";

/**
 * Stops a delayed replica, and returns its status then; null for any other. A change of the delay alone would discard the relay log,
 * so that is left to the statement that says from where to apply.
 * Spec: CHOOSE-8
 */
export async function stopDelayed(control: Control): Promise<Row | null> {
  const status = () => replicaStatus((sql) => ask(control, sql));
  const endedDelayS = Number((await status())?.["SQL_Delay"] ?? 0);
  if (endedDelayS === 0) return null;
  keep(control.options.dataDirectory, { endedDelayS });
  await ask(control, "STOP REPLICA");
  return (await status()) ?? null;
}

/** To be added to a `CHANGE MASTER` whose word for the delay is `word`. Both are empty unless a delay was ended. */
export function delayWords({ options }: Control, word: string): { ended: string; restored: string } {
  const { endedDelayS } = readKept(options.dataDirectory);
  if (endedDelayS === 0) return { ended: "", restored: "" };
  return { ended: `, ${word} = 0`, restored: `, ${word} = ${endedDelayS}` };
}
