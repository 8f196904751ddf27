/**
 * Waits for `rex takeover` to complete. The command's operation only starts the takeover, and ends before the members
 * have confirmed it.
 */
import type { Status } from "#shared/protocol/api.ts";
import { Failure, failure } from "../failure.ts";
import { getClient, requireService, type Session } from "../session.ts";
import { describeUnconfirmed, waitFor } from "./waiting.ts";

const OUTCOMES: Record<Status["coordinator"]["state"], string> = {
  online: "this coordinator is now active",
  restoring: "this coordinator has taken over with an outdated state: `ls` names the members that must report first",
  restored: "this coordinator is now active, and its state was outdated: `ls` says what to check",
};

/**
 * Returns a message once the coordinator has taken over. Throws a Failure on a timeout, or if another coordinator has
 * superseded it again.
 */
export async function waitForTakeover(session: Session): Promise<string> {
  const [client, service, { followMs }] = [getClient(session), requireService(session), session.settings()];
  let coordinator: Status["coordinator"] | undefined;
  let awaited = "the members";
  const describeMissing = async (): Promise<string | null> => {
    try {
      const status = await client.status(service);
      ({ coordinator } = status);
      awaited = describeUnconfirmed(status) ?? awaited;
      if (coordinator.standing !== "taking-over") return null;
    } catch (error) {
      if (session.signal.aborted)
        throw failure("interrupted", "the takeover continues without this console", "see it with `rex ls`");
      if (!(error instanceof Failure && error.parts.retryable)) throw error;
    }
    return `waiting for ${awaited}`;
  };
  const remedy = "check that the agents there run, have this coordinator's address, and can reach it";
  if ((await waitFor(session, describeMissing, followMs)) !== null || !coordinator)
    throw failure(
      "not-in-time",
      `the takeover was not confirmed by ${awaited} within ${followMs / 1_000} s; it continues`,
      `${remedy}. If these members are lost and no other coordinator runs: \`rex takeover --force\``,
    );
  if (coordinator.standing)
    throw failure(
      "operation-failed",
      `the takeover was not confirmed by ${awaited}, and another coordinator has taken over since`,
      `${remedy}; then run this command again`,
    );
  return OUTCOMES[coordinator.state];
}
