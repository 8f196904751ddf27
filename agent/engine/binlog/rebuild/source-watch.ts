/**
 * Aborts a copy whose source has disappeared. The copy tools themselves would wait for minutes, or forever.
 * Spec: PROVISION-2
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { Deadline } from "../../../os/deadline.ts";
import { type Copy, withWatch } from "../../copy-watch.ts";
import { type ConnectionTarget, isServerRefusal, ServerConnection } from "../connection/connection.ts";

const ASK_EVERY_MS = 2_000;
/** How long a copy may go without both growth and a response from its source. */
const SILENCE_MS = 20_000;

/** Runs `copy`, and rejects with the reason if it had to be aborted. */
export function withSourceWatch<Task extends Copy & { upstream: Endpoint; upstreamTarget: ConnectionTarget }, T>(
  control: Task,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const source = new ServerConnection(control.upstreamTarget);
  const [silence, nextQuestion] = [new Deadline(SILENCE_MS), new Deadline(ASK_EVERY_MS)];
  const check = async (): Promise<void> => {
    if (!nextQuestion.isOver) return;
    const failure = await source.ask("DO 0", SILENCE_MS / 2).then(
      () => null,
      (error: Error) => (isServerRefusal(error) ? null : error),
    );
    if (failure === null) return silence.beginAgain();
    if (!silence.isOver) return;
    const address = hostAndPort(control.upstream.host, control.upstream.port);
    throw new Error(`the copy has lost its source at ${address} (${failure.message})`);
  };
  const onProgress = (): void => {
    for (const each of [silence, nextQuestion]) each.beginAgain();
  };
  return withWatch(control, { everyMs: ASK_EVERY_MS, check, onProgress }, copy).finally(() => source.discard());
}
