/** Waits for coordinators and agents to do their part. */
import { listed } from "#shared/domain/problems/declare.ts";
import type { Status } from "#shared/protocol/api.ts";
import { poll } from "../poll.ts";
import { startProgress } from "../progress.ts";
import type { Session } from "../session.ts";

const ASK_EVERY_MS = 200;
export const WAIT_TIMEOUT_MS = 30_000;

/** `lacking` says what is still missing, or null. Returns its last answer: null, unless the time is over. */
export async function waitFor(
  session: Session,
  lacking: () => Promise<string | null>,
  ms = WAIT_TIMEOUT_MS,
): Promise<string | null> {
  const endMs = performance.now() + ms;
  let missing: string | null = null;
  const progress = startProgress(session, () => missing ?? "asking");
  try {
    return await poll(async () => (missing = await lacking()), {
      until: () => missing === null,
      intervalMs: ASK_EVERY_MS,
      endMs,
    });
  } finally {
    progress.stop();
  }
}

/** The members that have not confirmed a takeover; null if none is under way. */
export function unconfirmedBy({ coordinator, problems = [] }: Status): string | null {
  if (coordinator.standing !== "taking-over") return null;
  const awaited = problems.find(({ code }) => code === "coordinator-taking-over")?.facts?.["awaited"];
  return Array.isArray(awaited) && awaited.length > 0 ? listed(awaited) : "the members";
}

/** What keeps the standby from taking over when it is needed; null if nothing does. */
export function standbyLacks({ coordinator: { standby }, dataservice }: Status): string | null {
  if (standby?.state !== "online") return `${dataservice} is not copied yet`;
  return standby.unknownTo.length === 0 ? null : `the new address is unknown to ${standby.unknownTo.join(", ")}`;
}
