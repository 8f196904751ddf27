/** What the entry point does differently on the images `postgres`, `mariadb` and `mysql`. */
import { existsSync, realpathSync } from "node:fs";
import { delimiter, join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import type { Table } from "../setup/config-text.ts";

export interface Image {
  engine: EngineName;
  program: string;
  /** Where the base image keeps its data. */
  usualData: string;
  socketDirectory: string;
  /** A file that every data directory has, and one that only a clean stop removes. */
  marks: { data: string; running: string };
  /** What the base image's entry point is given, to make a database and start it for no other host. */
  initialising: { args: string[]; env: Record<string, string> };
  /** The arguments of a start before the bootstrap. */
  startArgs: () => string[];
  /** What a copy cannot take from the primary's configuration, because the container's command sets it. */
  ownSettings: string[];
  /** The keys of `[server]` that the command decides. */
  keys: Table;
  /** Throws a SetupError if the agent could not run a server of this image, or of this data directory. */
  mustBeFit: (data: string | null) => void;
  /** Removes the files that name processes of an earlier container, and has the next start use the command. The server is down. */
  beforeStart: () => void;
  /** Lets setup and the agent log in. The server is down. */
  admitAgent: () => Promise<void>;
}

/** Null if it is not on the PATH. */
export function programNamed(name: string): string | null {
  const found = (process.env["PATH"] ?? "").split(delimiter).find((directory) => existsSync(join(directory, name)));
  return found === undefined ? null : realpathSync(join(found, name));
}
