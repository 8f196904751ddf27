/** What the entry point does differently on the images `postgres`, `mariadb` and `mysql`. */
import { existsSync, realpathSync } from "node:fs";
import { delimiter, join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import type { ConfigTable } from "../setup/config-text.ts";

export interface Image {
  engine: EngineName;
  program: string;
  /** Where the base image keeps its data. */
  defaultDataDirectory: string;
  socketDirectory: string;
  /** File names: `data` exists in every data directory, and `running` is removed only by a clean shutdown. */
  marks: { data: string; running: string };
  /**
   * The arguments and environment that make the base image's entry point create a database and start it without network
   * access.
   */
  initialising: { args: string[]; env: Record<string, string> };
  /** The server's arguments when it is started before the bootstrap. */
  startArgs: () => string[];
  /**
   * The settings that a new replica does not copy from the primary's configuration, because the container's command
   * sets them.
   */
  ownSettings: string[];
  /** The keys of `[server]` whose values come from the container's command. */
  keys: ConfigTable;
  /** Throws a SetupError if the agent could not run a server of this image, or of this data directory. */
  assertCompatible: (data: string | null) => void;
  /**
   * Removes the pid and lock files of an earlier container, and makes the server's next start use the options in the
   * container's command. The server must be down.
   */
  beforeStart: () => void;
  /** Arranges that setup and the agent can log in. The server must be down. */
  allowAgentLogin: () => Promise<void>;
}

/** Returns the real path of a program, or null if it is not on the PATH. */
export function findProgram(name: string): string | null {
  const found = (process.env["PATH"] ?? "").split(delimiter).find((directory) => existsSync(join(directory, name)));
  return found === undefined ? null : realpathSync(join(found, name));
}
