/** An option file with which the server starts read-only and replicates from nobody, whoever starts it. Spec: OPEN-4 */
import { join } from "node:path";
import { REQUIRED_SETTINGS } from "../../engine/mariadb/start.ts";
import { writeFile, type Change } from "../changes.ts";
import { on, type Host } from "../host.ts";
import type { ServerFacts } from "../server.ts";
import { optionDirectory } from "./find.ts";
import { MANY_ERRORS } from "./unfit.ts";

/** The last word on an option counts, and the files of a directory are read in the order of their names. */
const FILE = "zz-interrex.cnf";

/** An operator's own word on events counts again after a promotion. */
const OPERATORS = "event-scheduler";

export function readOnlyFile(host: Host, { configFile }: ServerFacts): string | null {
  const directory = optionDirectory(host, configFile);
  return directory === null ? null : on(host, join(directory, FILE));
}

export function startReadOnly(host: Host, facts: ServerFacts): Change[] {
  const path = readOnlyFile(host, facts);
  if (path === null) return [];
  const settings = Object.entries(REQUIRED_SETTINGS).filter(([name]) => name !== OPERATORS);
  const content = [
    "# Written by `rex agent setup`, taken away by `rex agent remove`.",
    "# Only Interrex opens this server for writes, and says whom it follows. This file must be read after all others.",
    "[mariadbd]",
    ...settings.map(([name, value]) => `${name} = ${value}`),
    `max-connect-errors = ${MANY_ERRORS}`,
    "",
  ].join("\n");
  return writeFile({ path, content, mode: 0o644 }, `write ${path}: every start is read-only from now on`);
}
