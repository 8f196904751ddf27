/**
 * What an engine supplies for `rex config`. Its calls run beside the engine's tasks, one at a time, and no fence or promotion waits for
 * them. None rejects. After an abort a call ends soon, and the files hold one of the two documents whole.
 */
import type { ConfigDocument, ConfigOutcome } from "#shared/domain/server-config.ts";

export interface ConfigDriver {
  /** What the host's files hold, also after a restart of the agent; `NO_CONFIG` if nothing. Reads no disk. */
  readonly document: ConfigDocument;
  /** Finds out whether the server would run with the document and let logins in. Changes nothing. */
  try(document: ConfigDocument, signal: AbortSignal): Promise<ConfigOutcome>;
  /**
   * Writes the document, makes a running server use it, logs in anew, and reads the values back. After a failure the former document is
   * in place again. For the document that is held already, it looks again. Of a stopped server only the files are written.
   */
  apply(document: ConfigDocument, signal: AbortSignal): Promise<ConfigOutcome>;
}
