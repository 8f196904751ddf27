/** Implements setup's `Software` interface for servers that replicate by binary log: MariaDB and MySQL. */
import { join } from "node:path";
import { ENGINES } from "#shared/domain/engines.ts";
import { tryFindServerProcess } from "../../../os/processes.ts";
import type { Host } from "../host.ts";
import type { FoundServer, Software, ServerFacts } from "../server.ts";
import { readPassword } from "../../../engine/binlog/connection/option-file.ts";
import { MAX_CONNECT_ERRORS } from "../../../engine/binlog/settings.ts";
import { readMetadata } from "../../../engine/binlog/server/metadata.ts";
import { buildServiceStatements, findServiceFault } from "../../../engine/binlog/service-table.ts";
import { makeAccount, runLogged } from "./account.ts";
import { ADMINISTRATOR, queryAsAdmin, formatClientCommand } from "./administrator.ts";
import { adopt } from "./adopt.ts";
import { arrange, isUnused, locateListenLine, queryUsage, repairOptions, storePassword } from "./arrange.ts";
import type { SetupDialect } from "./dialect.ts";
import { gatherBinlogFacts } from "./facts.ts";
import { packagedServers, serverAt } from "./find.ts";
import { ManagedOptionFile } from "../../../engine/binlog/config/own-options.ts";
import { assertManageable } from "./requirements.ts";
import { leaveManagedAsPlain } from "../../../engine/binlog/config/files.ts";
import { deleteRoleFile, writeRoleFile, restorePlainReplication } from "./plain.ts";
import { restrictSocket, hasOwnDirectory, unrestrictSocket } from "./socket.ts";
import { deleteFile, type Change, hostPath } from "../../../os/file-changes.ts";
import type { EngineCheck } from "../../../engine/requirements.ts";
import { planCertificate } from "./certificate.ts";
import { isOpenToAll, planAllow } from "./allow.ts";

/** The files that the agent keeps in the data directory. */
const AGENT_DATA_FILES = ["interrex.json", "interrex-init.sql"];

export function softwareFor(dialect: SetupDialect): Software {
  const { engine, program } = dialect;
  return {
    title: ENGINES[engine].title,
    stopSignal: "TERM",
    canReload: false,
    packaged: (host) => packagedServers(dialect, host),
    mainProcess: tryFindServerProcess,
    at: (host, dataDirectory) => serverAt(dialect, host, dataDirectory),
    facts: (host, server) => gatherBinlogFacts(dialect, host, server),
    values: () => ({ engine, user: ADMINISTRATOR }),
    assertManageable: (host, found, checks) => assertManageable(dialect, host, found, checks),
    // There are no optional tasks: anything that is missing stops the setup.
    tasks: () => [],
    settingsBefore: () => [],
    prepare: ({ facts }, checks) => makeServiceTable(dialect, facts, checks),
    startCommand: (host, { server, facts }) => {
      const options = facts.configFile === null ? "" : ` --defaults-file=${facts.configFile}`;
      const log = join(host.state, `${engine}.log`);
      return `runuser -u ${facts.account.name} -- setsid -f ${server.binDirectory}/${program}${options} >> ${log} 2>&1`;
    },
    startReadOnly: (host, { facts }) => [...startReadOnly(dialect, host, facts), ...deleteRoleFile(host, facts)],
    restore: async (host, { server, facts }, { isBootstrapped, isLast }) => [
      ...(isBootstrapped ? await writeRoleFile(dialect, host, facts) : []),
      ...leaveManagedAsPlain(host, facts.configFile),
      ...(isBootstrapped ? dialect.restore(facts).changes : []),
      ...new ManagedOptionFile(host, facts.configFile, READ_ONLY_FILE).delete(),
      ...unrestrictSocket(host, { server, facts }),
      ...(isBootstrapped ? await restorePlainReplication(dialect, host, { server, facts }, isLast) : []),
      ...AGENT_DATA_FILES.flatMap((file) => deleteFile(hostPath(host, join(server.dataDirectory, file)))),
    ],
    // Setup never has to create a server, because installing the package does that.
    create: () => null,
    isUnused: (host, found) => isUnused(dialect, host, found),
    arrange: (host, found, wanted) => arrange(dialect, host, found, wanted),
    certify: (host, found) => planCertificate(dialect, host, found),
    findListenLine: (host, found) => locateListenLine(dialect, host, found),
    repairTable: (host, found) => repairServiceTable(dialect, host, found),
    repairFiles: (...args) => repairOptions(dialect, ...args),
    makeAccount: ({ facts }, login) => makeAccount(dialect, facts, login),
    storePassword: (_host, _found, login) => storePassword(login),
    adopt: (host, found, input) => adopt(dialect, host, found, input),
    passwordFor: ({ facts }, { user, given }) =>
      given === null ? readPassword(facts.passwordFile, user) : dialect.derivePassword(given),
    admit: () => [],
    admitsOthers: async (_host, { facts }) => facts.role === "primary" && isOpenToAll(facts),
    hasReplicatedAccess: true,
    applyAllow: ({ facts }, wanted) => planAllow(dialect, facts, wanted),
    restrictSocket: async (host, found, isWanted) =>
      hasOwnDirectory(host, found) && (isWanted || (await queryUsage(dialect, found))?.accounts === 0)
        ? restrictSocket(host, found)
        : [],
    // The primary need not be told to retain its log for the copy, because it keeps binary logs for days anyway.
    holdLog: async () => async () => {},
    tasksAfter: ({ facts }, isBootstrapped, isLast) => {
      if (!isBootstrapped) return [];
      if (isLast || facts.role !== "primary") return dialect.restore(facts).tasks;
      const why = "The database interrex stays for the other members. When no agent is left, run";
      const drop = { why, lines: [formatClientCommand(dialect, facts, "DROP DATABASE interrex")], isAdvice: true };
      return [...dialect.restore(facts).tasks, drop];
    },
  };
}

/** Plans to create the table `interrex.service` on the primary, if the agent's `checks` have found it missing. */
function makeServiceTable(dialect: SetupDialect, facts: ServerFacts, checks: readonly EngineCheck[]): Change[] {
  const isMissing = checks.some(({ code, ok }) => code === "interrex-service" && !ok);
  if (facts.role !== "primary" || !isMissing) return [];
  const apply = async (): Promise<void> => void (await queryAsAdmin(facts, ...dialect.checks.serviceTable));
  return [{ what: "create the table interrex.service, by which members know their dataservice", details: [], apply }];
}

/** Spec: FOUND-15 */
async function repairServiceTable(
  { queryTimeline, checks }: SetupDialect,
  host: Host,
  { server, facts }: FoundServer,
): Promise<Change[]> {
  const { systemId } = readMetadata(hostPath(host, server.dataDirectory));
  if (systemId === null) return [];
  const query = (sql: string) => queryAsAdmin(facts, sql);
  if ((await findServiceFault(query, systemId, queryTimeline)) === null) return [];
  const apply = async (): Promise<void> =>
    runLogged(
      facts,
      buildServiceStatements(checks.serviceTable, systemId, (await queryTimeline?.(query, systemId)) ?? 1),
    );
  return [{ what: "restore the table interrex.service, by which members know their dataservice", details: [], apply }];
}

/**
 * The name sorts last, because the files of a directory are read in the order of their names and the last value of an
 * option wins.
 */
const READ_ONLY_FILE = { file: "zz-interrex.cnf", title: "every start is read-only" };

/**
 * Writes the options with which the server starts read-only and without replicating, whoever starts it. Spec: OPEN-4
 */
function startReadOnly({ program, startSettings }: SetupDialect, host: Host, facts: ServerFacts): Change[] {
  const file = new ManagedOptionFile(host, facts.configFile, READ_ONLY_FILE);
  const settings = Object.entries({ ...startSettings, "max-connect-errors": MAX_CONNECT_ERRORS });
  const lines = [
    "# Written by `rex agent setup`, taken away by `rex agent remove`.",
    "# Only Interrex opens this server for writes, and says whom it follows. This file must be read after all others.",
    `[${program}]`,
    ...settings.map(([name, value]) => `${name} = ${value}`),
  ];
  return file.put(lines, { what: `write ${file.path}: every start is read-only from now on`, details: [] });
}
