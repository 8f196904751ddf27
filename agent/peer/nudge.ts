/** A hint to poll at once. It does not say what has happened: only the coordinator's reply does. */
import { setImmediate } from "node:timers/promises";
import type { PeerAnswer, PeerHandlers } from "./requests.ts";

export const NUDGE = { method: "POST", path: "/nudge", body: "" } as const;

export async function answerNudge({ onNudge }: Pick<PeerHandlers, "onNudge">): Promise<PeerAnswer> {
  onNudge();
  // A poll that is ready leaves first: clients may wait for that, and nobody waits for this answer.
  await setImmediate();
  return { status: 204 };
}
