/** Opens one of the agent's own ports, which another process may have taken. */
import type { Logger } from "pino";
import { ConfigError } from "../config/config.ts";
import { pause, until } from "../os/wait.ts";

const RETRY_MS = 1_000;

export interface PortOptions {
  /** Listens. Rejects with the system's error if that is not possible. */
  open: () => Promise<unknown>;
  /** Describes the error and its remedy. */
  describeError: (error: NodeJS.ErrnoException & { port?: number }) => string;
  /** Whether the agent may run without this port. */
  mayWait: boolean;
  /** Stops the retries. */
  ending: AbortSignal;
  log: Pick<Logger, "info" | "error">;
}

/**
 * Opens the port, and resolves after the first attempt. If that fails, this throws a ConfigError. With `mayWait` it
 * instead logs the error and retries in the background, because exiting would take a healthy primary out of service.
 */
export async function openPort(options: PortOptions): Promise<void> {
  const { open, describeError, mayWait, log } = options;
  try {
    await open();
  } catch (error) {
    const complaint = describeError(error as NodeJS.ErrnoException);
    if (!mayWait) throw new ConfigError([complaint]);
    log.error({ complaint }, "the agent continues, and tries again to listen");
    void openLater(options, complaint);
  }
}

async function openLater({ open, ending, log }: PortOptions, complaint: string): Promise<void> {
  await pause(RETRY_MS, { signal: ending });
  const isOpen = async () =>
    !ending.aborted &&
    (await open().then(
      () => true,
      () => false,
    ));
  if (await until({ everyMs: RETRY_MS, signal: ending }, isOpen))
    log.info({ complaint }, "this is over: the agent listens");
}
