/** Opens a port of the agent's own, which another process may have taken. */
import type { Logger } from "pino";
import { ConfigError } from "../config/config.ts";
import { pause, until } from "../os/wait.ts";

const AGAIN_MS = 1_000;

export interface PortOptions {
  /** Listens. Rejects with the system's error if that is not possible. */
  open: () => Promise<unknown>;
  /** What is wrong, and its remedy. */
  complaintOf: (error: NodeJS.ErrnoException & { port?: number }) => string;
  /** Whether the agent may run without this port. */
  mayWait: boolean;
  /** Ends the attempts. */
  ending: AbortSignal;
  log: Pick<Logger, "info" | "error">;
}

/**
 * Settles after the first attempt. If that fails, throws a ConfigError, or with `mayWait` logs the error and tries again
 * in the background. An agent that ended for want of a port would cost its host a healthy primary.
 */
export async function openPort(options: PortOptions): Promise<void> {
  const { open, complaintOf, mayWait, log } = options;
  try {
    await open();
  } catch (error) {
    const complaint = complaintOf(error as NodeJS.ErrnoException);
    if (!mayWait) throw new ConfigError([complaint]);
    log.error({ complaint }, "the agent continues, and tries again to listen");
    void openLater(options, complaint);
  }
}

async function openLater({ open, ending, log }: PortOptions, complaint: string): Promise<void> {
  await pause(AGAIN_MS, { signal: ending });
  const isOpen = async () =>
    !ending.aborted &&
    (await open().then(
      () => true,
      () => false,
    ));
  if (await until({ everyMs: AGAIN_MS, signal: ending }, isOpen))
    log.info({ complaint }, "this is over: the agent listens");
}
