/** The engine-specific steps of `rex config`. `keeper.ts` decides when to run them. Every method throws on failure. */
import type { Logger } from "pino";
import type { EngineName } from "#shared/domain/position.ts";
import type { Change } from "../../os/file-changes.ts";
import type { ConfigContent, OverriddenSetting } from "#shared/domain/messages.ts";

/** The title of the blocks that `rex config` keeps in the operator's files. */
export const BLOCK_TITLE = "rex config";
export const MANAGED_FILE_HEADER =
  "# Written by Interrex. Change it with `rex config`: the agent undoes other changes.";

export interface ConfigEffect {
  awaitsRestart: string[];
  overridden: OverriddenSetting[];
}

export interface ConfigTask {
  content: ConfigContent;
  /** What the files held before. */
  previous: ConfigContent;
  /** The names of the content's settings, and of settings that may still be in effect from an earlier document. */
  names: string[];
  signal: AbortSignal;
}

export interface ConfigHost {
  dataDirectory: string;
  /** Without a state directory, no document can be applied. */
  stateDirectory?: string | undefined;
  /** The value of `server.config_allow`. */
  configAllow?: readonly string[] | undefined;
  log: Logger;
}

export interface Configurer {
  readonly engine: EngineName;
  readonly host: ConfigHost;
  /**
   * Reads the settings from the files. A setting that has two names is returned under the name that is in
   * `preferredNames`.
   */
  read(preferredNames: readonly string[]): ConfigContent;
  /**
   * Returns the file changes that write `content`. Each is atomic and synchronous, and the server can start after any
   * of them.
   */
  changes(content: ConfigContent): Change[];
  /**
   * Returns the names in `content` whose values are overridden elsewhere in the server's configuration. `content` must
   * already be written. Only reads files.
   */
  findOverridden(content: ConfigContent): string[];
  /** Throws a Refusal if the content breaks an engine-specific rule. The server may be down. */
  validate(task: ConfigTask): Promise<void>;
  /** Tests the content on a scratch server, and compares the result with what the running server needs. */
  try(task: ConfigTask): Promise<ConfigEffect>;
  /** Calls `write`, makes the running server use the files, logs in again, and reads the values back. */
  enforce(task: ConfigTask, write: (content?: ConfigContent) => void): Promise<ConfigEffect>;
}

/** Returns the names in `task.names` whose value differs from the one in the files. */
export function changedNames({ content, previous, names }: Omit<ConfigTask, "signal">): string[] {
  return names.filter((name) => content.settings[name] !== previous.settings[name]);
}

export function changesHbaRules({ content, previous }: Pick<ConfigTask, "content" | "previous">): boolean {
  return listHbaRules(content).join("\n") !== listHbaRules(previous).join("\n");
}

/** Returns the pg_hba.conf rules without comments, which could be mistaken for the block's end marker. */
export function listHbaRules({ hba }: ConfigContent): string[] {
  return hba.filter((line) => !/^[ \t]*(?:#|$)/.test(line));
}
