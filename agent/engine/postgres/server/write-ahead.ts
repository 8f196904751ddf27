/** Has a primary write its changes to disk while clients still work, so that its stop has little left to write. */
import type { Deadline } from "../../../deadline.ts";
import { Refusal } from "../../host/refusal.ts";

/** After one that is shorter, the last checkpoint takes a moment. */
const SHORT_MS = 1_000;
/** The stop of a server in a switch may take no longer (SWITCH-5). */
const LONGEST_MS = 3_000;
const CLEARLY_SHORTER = 0.8;

/**
 * Each checkpoint has to write only what was changed during the one before, so they become shorter. Fails with
 * `checkpoint-too-long` before any client has noticed: the stop would be cut short, and the switch undone.
 */
export async function writeAhead(
  checkpoint: (withinMs: number) => Promise<unknown>,
  deadline: Deadline,
): Promise<void> {
  for (let beforeMs = Infinity; ;) {
    const beganMs = performance.now();
    await checkpoint(deadline.remainingMs);
    const tookMs = performance.now() - beganMs;
    if (tookMs < SHORT_MS) return;
    if (tookMs < CLEARLY_SHORTER * beforeMs) {
      beforeMs = tookMs;
      continue;
    }
    if (tookMs <= LONGEST_MS) return;
    const seconds = Math.round(tookMs / 1_000);
    throw new Refusal("checkpoint-too-long", `a checkpoint takes ${seconds} s: try again when less is written`);
  }
}
