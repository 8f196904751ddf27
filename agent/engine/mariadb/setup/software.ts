/** What setup does in its own way for MariaDB. */
import { join } from "node:path";
import { processSeen } from "../../../os/processes.ts";
import { deleteFile, type Change, writeFile } from "../../../setup/changes.ts";
import { on, type Host } from "../../../setup/host.ts";
import type { Software, ServerFacts } from "../../../setup/server.ts";
import { arrange, ask, closeSocket, isUnused, openSocket } from "./arrange.ts";
import { ADMINISTRATOR, factsOf } from "./facts.ts";
import { packagedServers, serverAt, optionDirectory } from "./find.ts";
import { mustBeFit, MANY_ERRORS } from "./requirements.ts";
import { SERVICE_TABLE_SQL } from "../check.ts";
import type { EngineCheck } from "../../engine.ts";
import { REQUIRED_SETTINGS } from "../start.ts";

/** What its agent keeps in the data directory. */
const AGENTS_FILE = "interrex.json";

export const MARIADB: Software = {
  title: "MariaDB",
  stopSignal: "TERM",
  canReload: false,
  packaged: packagedServers,
  mainProcess: processSeen,
  at: serverAt,
  facts: factsOf,
  values: () => ({ engine: "mariadb", user: ADMINISTRATOR }),
  mustBeFit,
  // What is missing makes it unfit.
  tasks: () => [],
  settingsBefore: () => [],
  prepare: ({ facts }, checks) => makeServiceTable(facts, checks),
  startCommand: (host, { server, facts }) => {
    const options = facts.configFile === null ? "" : ` --defaults-file=${facts.configFile}`;
    const log = join(host.state, "mariadb.log");
    return `runuser -u ${facts.account.name} -- setsid -f ${server.binDirectory}/mariadbd${options} >> ${log} 2>&1`;
  },
  startReadOnly: (host, { facts }) => startReadOnly(host, facts),
  giveBack: async (host, { server, facts }) => [
    ...[readOnlyFile(host, facts)].flatMap((path) => (path === null ? [] : deleteFile(path))),
    ...openSocket(host).flatMap(deleteFile),
    ...deleteFile(on(host, join(server.dataDirectory, AGENTS_FILE))),
  ],
  // Its package makes a server.
  create: () => null,
  isUnused,
  arrange,
  admit: () => [],
  closeSocket,
  // Binary logs are kept for days.
  holdLog: async () => async () => {},
  tasksAfter: (_found, isFounded) =>
    isFounded
      ? [
          {
            why: "The database interrex stays for the other members. When no agent is left, type this on the primary",
            lines: ['mariadb -e "DROP DATABASE interrex"'],
            isAdvice: true,
          },
        ]
      : [],
};

/** `checks`: what the agent's own checks found. */
export function makeServiceTable(facts: ServerFacts, checks: readonly EngineCheck[]): Change[] {
  const isMissing = checks.some(({ name, ok }) => name === "interrex.service" && !ok);
  if (facts.role !== "primary" || !isMissing) return [];
  const apply = async (): Promise<void> => void (await ask(facts, ...SERVICE_TABLE_SQL));
  return [{ what: "create the table interrex.service, by which members know their dataservice", details: [], apply }];
}

// An option file with which the server starts read-only and replicates from nobody, whoever starts it. Spec: OPEN-4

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
