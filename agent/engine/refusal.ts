import type { TaskCode } from "#shared/domain/task-codes.ts";
import { type PollAttempt, type PollOptions, until } from "../os/wait.ts";
import type { EngineOutcome } from "./engine.ts";

/** An operation was refused or failed. The supervisor turns this into an outcome. */
export class Refusal extends Error {
  readonly code: TaskCode;

  constructor(code: TaskCode, detail: string) {
    super(detail);
    this.code = code;
  }
}

/** Throws a Refusal if the outcome is a failure. */
export async function assertOk(pending: Promise<EngineOutcome>): Promise<void> {
  const outcome = await pending;
  if (!outcome.ok) throw new Refusal(outcome.code, outcome.detail);
}

/**
 * Throws if the task has been cancelled. After a fence, a task must not continue with steps whose effect would outlive
 * the server.
 */
export function assertNotCancelled({ signal }: Pick<PollOptions, "signal">): void {
  if (signal?.aborted) throw new Refusal("called-off", "cancelled by a fence or a newer command");
}

/** Like `until`, for a task that cannot continue without `awaited`. Throws if the task is cancelled or times out. */
export async function waitFor<T>(awaited: string, pollOptions: PollOptions, attempt: PollAttempt<T>): Promise<T> {
  const found = await until(pollOptions, attempt);
  if (found !== undefined) return found;
  assertNotCancelled(pollOptions);
  throw new Refusal("not-in-time", `${awaited} did not come in time`);
}
