/**
 * What an engine implements for `rex config`. A document is one version of the settings that `rex config` manages.
 *
 * The calls run one at a time, concurrently with the engine's tasks, and neither a fence nor a promotion waits for
 * them. They never reject. After an abort, a call ends soon, and the files hold all of either the old or the new
 * document.
 */
import type { ConfigDocument, ConfigOutcome } from "#shared/domain/messages.ts";

export interface ConfigDriver {
  /**
   * The document in the host's files, or `NO_CONFIG`. It survives a restart of the agent. Reading it does no disk I/O.
   */
  readonly document: ConfigDocument;
  /** Tests whether the server would start with the document and accept logins. Changes nothing. */
  try(document: ConfigDocument, signal: AbortSignal): Promise<ConfigOutcome>;
  /**
   * Writes the document, makes a running server use it, logs in again, and reads the values back. After a failure the
   * previous document is restored. If the document is already in place, it is verified again. For a stopped server,
   * only the files are written.
   */
  apply(document: ConfigDocument, signal: AbortSignal): Promise<ConfigOutcome>;
}
