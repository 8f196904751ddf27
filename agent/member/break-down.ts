/** What an agent does when one of its invariants is violated, and it can no longer trust its own state. */
import type { Engine } from "../engine/engine.ts";

/**
 * Tries once to fence the server, and then resolves. The server of a member that was never bootstrapped is left alone,
 * because its agent only observes it. Spec: ID-11
 */
export async function breakDown(options: {
  error: unknown;
  engine: Pick<Engine, "fence"> | null;
  isFounded: boolean;
  fenceMs: number;
  log: { fatal(fields: object, message: string): void };
}): Promise<void> {
  const { engine, isFounded, fenceMs: deadlineMs, log } = options;
  const error = String(options.error);
  if (!isFounded || !engine) return log.fatal({ error }, "broken rule: ending");
  log.fatal({ error }, "broken rule: fencing and ending");
  try {
    const outcome = await engine.fence({ fastMs: deadlineMs / 3, killMs: (deadlineMs * 2) / 3, deadlineMs });
    if (!outcome.ok) log.fatal(outcome, "the server could not be fenced: the guardian ends it with its lease");
  } catch (failure) {
    log.fatal({ error: String(failure) }, "the server could not be fenced: the guardian ends it with its lease");
  }
}
