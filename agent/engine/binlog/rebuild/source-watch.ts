/**
 * Aborts a copy whose source has disappeared. The copy tools themselves would wait for minutes, or forever.
 * Spec: PROVISION-2
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { Deadline } from "../../../os/deadline.ts";
import { type WatchedCopy, withCopyWatch } from "../../copy-watch.ts";
import { type ConnectionTarget, isServerError, ServerConnection } from "../connection/connection.ts";

const PING_EVERY_MS = 2_000;
/** How long a copy may go without both growth and a response from its source. Spec: PROVISION-2 */
const SILENCE_MS = 20_000;

/** Runs `copy`, and rejects with the reason if it had to be aborted. */
export function withSourceWatch<Task extends WatchedCopy & { upstream: Endpoint; upstreamTarget: ConnectionTarget }, T>(
  control: Task,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const source = new ServerConnection(control.upstreamTarget);
  const [silence, nextPing] = [new Deadline(SILENCE_MS), new Deadline(PING_EVERY_MS)];
  const check = async (): Promise<void> => {
    if (!nextPing.isExpired) return;
    const failure = await source.query("DO 0", SILENCE_MS / 2).then(
      () => null,
      (error: Error) => (isServerError(error) ? null : error),
    );
    if (failure === null) return silence.restart();
    if (!silence.isExpired) return;
    const address = hostAndPort(control.upstream.host, control.upstream.port);
    throw new Error(`the copy has lost its source at ${address} (${failure.message})`);
  };
  const onProgress = (): void => {
    for (const each of [silence, nextPing]) each.restart();
  };
  return withCopyWatch(control, { everyMs: PING_EVERY_MS, check, onProgress }, copy).finally(() => source.discard());
}
