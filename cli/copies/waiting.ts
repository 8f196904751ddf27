/** Helpers that wait for coordinators and agents during a move, a takeover or the setup of a standby. */
import { joinWithAnd } from "#shared/domain/problems/declare.ts";
import type { Status } from "#shared/protocol/api.ts";
import { poll } from "../poll.ts";
import { startProgress } from "../progress.ts";
import type { Session } from "../session.ts";

const POLL_INTERVAL_MS = 200;
export const WAIT_TIMEOUT_MS = 30_000;

/** Polls `describeMissing` until it returns null. Returns null on success, or what is still missing at the timeout. */
export async function waitFor(
  session: Session,
  describeMissing: () => Promise<string | null>,
  timeoutMs = WAIT_TIMEOUT_MS,
): Promise<string | null> {
  const endMs = performance.now() + timeoutMs;
  let missing: string | null = null;
  using _ = startProgress(session, () => missing ?? "asking");
  return await poll(async () => (missing = await describeMissing()), {
    until: () => missing === null,
    intervalMs: POLL_INTERVAL_MS,
    endMs,
  });
}

/** Names the members that have not confirmed a takeover. Returns null if no takeover is in progress. */
export function describeUnconfirmed({ coordinator, problems }: Status): string | null {
  if (coordinator.standing !== "taking-over") return null;
  const awaited = problems.find(({ code }) => code === "coordinator-taking-over")?.facts?.["awaited"];
  return Array.isArray(awaited) && awaited.length > 0 ? joinWithAnd(awaited) : "the members";
}

/** Says why the standby could not take over yet, or returns null if it is ready. */
export function findStandbyBlocker({ coordinator: { standby }, dataservice }: Status): string | null {
  if (standby?.state !== "online") return `${dataservice} is not copied yet`;
  return standby.unknownTo.length === 0 ? null : `the new address is unknown to ${standby.unknownTo.join(", ")}`;
}
