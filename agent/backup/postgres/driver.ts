/** Backups of a PostgreSQL server. */
import type { BackupDriver } from "../driver.ts";
import { RepositoryWatch } from "./watch.ts";
import { ServerConnection } from "../../engine/postgres/connection/connection.ts";
import { configureControldata } from "../../engine/postgres/files/controldata.ts";
import { parseDamagedFiles, describeRelationFiles, unloggedWarning } from "../../engine/postgres/probe/tables.ts";
import { buildApplicationName, type PostgresOptions } from "../../engine/postgres/options.ts";
import { damagedPages, passwordVariables, pgbackrest } from "./pgbackrest.ts";
import type { PgbackrestStanza } from "./repository.ts";
import { localTarget } from "../../engine/postgres/server/targets.ts";

const TERMINATE_TIMEOUT_MS = 5_000;

export function postgresBackups(options: PostgresOptions, repository: PgbackrestStanza): BackupDriver {
  const { dataDirectory, socketDirectory: host, port, user, database, runAs } = options;
  configureControldata(options);
  const name = buildApplicationName(options.applicationName, "backup");
  const server = new ServerConnection(localTarget(options, "interrex-control"));
  return {
    runAs,
    tool: pgbackrest(options, repository, server),
    variables: {
      PGDATA: dataDirectory,
      PGHOST: host,
      PGPORT: String(port),
      PGUSER: user,
      PGDATABASE: database,
      PGAPPNAME: name,
      ...passwordVariables(options),
    },
    ...(options.isArchiveListed === true && {
      watchArchive: (agent) => new RepositoryWatch(agent, options, repository),
    }),
    examine: async (job, output) => {
      const files = parseDamagedFiles(output);
      if (files.length > 0)
        throw damagedPages(await describeRelationFiles(files, [server]), "The backup does not count");
      const unlogged = await unloggedWarning(dataDirectory, server);
      if (unlogged !== null) job.warn(unlogged);
    },
    endSessions: async () => {
      // pgBackRest sets its own `application_name`.
      const ours = `application_name IN ('${name}', 'pgBackRest [backup]')`;
      await server
        .clone()
        .queryOnce(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE ${ours}`, TERMINATE_TIMEOUT_MS);
    },
  };
}
