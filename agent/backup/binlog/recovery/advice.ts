/** Builds the shell commands that a finished recovery suggests to the operator. */
import { join } from "node:path";
import type { RestoreAdvice } from "#shared/domain/recovery.ts";
import { writePrivately } from "../../../os/job.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import type { RecoverySource } from "../../recovery/driver.ts";
import { getSocketPath } from "../../../engine/binlog/options.ts";
import { hasEngineSql, ROWLESS_ENGINES } from "../../../engine/binlog/rebuild/tables.ts";
import { ACCOUNT, type RecoveryServer } from "./server.ts";

/** This statement fails on a replica, where MariaDB would otherwise let root write. */
const ONLY_ON_PRIMARY =
  "SET sql_mode = IF(CONCAT(@@read_only) IN ('0', 'OFF'), @@sql_mode, 'this server is not the primary')";

/**
 * Matches a table's DATA DIRECTORY or INDEX DIRECTORY clause, which points into the recovery's directory and must not
 * be copied. It cannot match inside a value, where the quote would be escaped.
 */
const DIRECTORY_CLAUSE = " (DATA|INDEX) DIRECTORY ?= ?'/[^']*'";

/** The tables whose rows are missing from the recovered server, by storage engine and as `db.table`. */
export interface IncompleteTables {
  engines: readonly string[];
  tables: readonly string[];
}

function dumpScript(
  { dialect, files }: RecoveryServer,
  dumpFile: string,
  { engines, tables }: IncompleteTables,
): string {
  const { client, dump } = dialect.programs;
  const login = shellQuote(`--defaults-file=${files.client}`);
  const names = ["", ...tables].map((name) => `'${Buffer.from(name).toString("hex").toUpperCase()}'`);
  const blockerSql = `SELECT CASE
  WHEN table_type = 'VIEW' OR ${hasEngineSql(["MRG_MYISAM", ...ROWLESS_ENGINES])}
    THEN 'it has no rows of its own: copy the tables that it reads, and create it again'
  WHEN ${hasEngineSql(["MEMORY", ...engines])} OR HEX(CONCAT(table_schema, '.', table_name)) IN (${names.join()})
    THEN 'the recovered server lacks the rows that it had' ELSE '' END
  FROM information_schema.tables WHERE table_schema = _utf8mb4 x'$(hex "$1")' AND table_name = _utf8mb4 x'$(hex "$2")'`;
  // The dump has no DROP TABLE, so loading it cannot replace an existing table.
  return String.raw`# sh dump-table DATABASE TABLE: writes table.sql with all rows of the table, or fails.
set -e; cd /; export LC_ALL=C; rm -f ${dumpFile}
hex() { printf %s "$1" | od -An -v -tx1 | tr -d ' \n'; }
why=$(${client} ${login} -NBe "${blockerSql}")
if test -n "$why"; then printf '%s\n' "$1.$2 is not copied, because $why" >&2; exit 1; fi
${dump} ${login} ${dialect.dumpOptions} --skip-add-drop-table --result-file=${dumpFile}.part -- "$1" "$2"
if grep -aqE "${DIRECTORY_CLAUSE}" ${dumpFile}.part; then
  sed -i -E "s#${DIRECTORY_CLAUSE}##g" ${dumpFile}.part
  echo "The table had a DATA DIRECTORY. Its copy has none."
fi
mv ${dumpFile}.part ${dumpFile}
`;
}

/**
 * Returns the suggested commands, and writes the script that dumps a table. The server's account can modify that
 * script, so the suggested command does not run it as root.
 */
export async function buildAdvice(
  server: RecoveryServer,
  { runAs, member }: RecoverySource,
  incomplete: IncompleteTables,
): Promise<RestoreAdvice> {
  const { dialect, files, command, work } = server;
  const { client } = dialect.programs;
  const login = shellQuote(`--defaults-file=${files.client}`);
  const pid = shellQuote(files.pid);
  const stop = `pid=$(cat ${pid}) && kill "$pid" && while [ -e ${pid} ] && kill -0 "$pid"; do sleep 0.2; done`;
  const dumpFile = shellQuote(join(work.paths.directory, "table.sql"));
  const asAccount = runAs?.name === undefined ? [] : ["runuser", "-u", runAs.name, "--"];
  const start = [...asAccount, "setsid", "-f", ...command].map(shellQuote).join(" ");
  const script = join(work.paths.directory, "dump-table");
  await writePrivately(work.job, script, dumpScript(server, dumpFile, incomplete));
  const socket = member && getSocketPath({ socketDirectory: member.socket_directory, socketName: member.socket_name });
  const liveServerOptions = `--host=localhost${socket ? ` --socket=${socket}` : ""} --user=root`;
  return {
    connect: [`${client} ${login}`],
    copyTable: [
      `DATABASE=shop TABLE=orders INTO=${shellQuote(liveServerOptions)}`,
      `${[...asAccount, "sh", script].map(shellQuote).join(" ")} "$DATABASE" "$TABLE" &&`,
      `  ${client} $INTO --database="$DATABASE" --binary-mode --max-allowed-packet=1G --init-command="${ONLY_ON_PRIMARY}" <${dumpFile}`,
    ],
    stop: [stop],
    start: [`${start} >>${shellQuote(work.paths.logFile)} 2>&1`],
    newDataservice: [`${client} ${login} -e "${dialect.newIdentity}; DROP USER ${ACCOUNT}"`, stop],
  };
}
