/** Builds the shell commands that a finished recovery suggests to the operator. */
import { join } from "node:path";
import type { Advice } from "#shared/domain/recovery.ts";
import { writePrivately } from "../../../os/job.ts";
import { shellWord } from "../../../os/shell-words.ts";
import type { RecoverySource } from "../../recovery/driver.ts";
import { socketPathOf } from "../../../engine/binlog/options.ts";
import { isOf, WITHOUT_ROWS } from "../../../engine/binlog/rebuild/tables.ts";
import { ACCOUNT, type RecoveryServer } from "./server.ts";

/** This statement fails on a replica, where MariaDB would otherwise let root write. */
const ONLY_ON_PRIMARY =
  "SET sql_mode = IF(CONCAT(@@read_only) IN ('0', 'OFF'), @@sql_mode, 'this server is not the primary')";

/**
 * Matches a table's DATA DIRECTORY or INDEX DIRECTORY clause, which points into the recovery's directory and must not
 * be copied. It cannot match inside a value, where the quote would be escaped.
 */
const OWN_DIRECTORY = " (DATA|INDEX) DIRECTORY ?= ?'/[^']*'";

/** The tables whose rows are missing from the recovered server, by storage engine and as `db.table`. */
export interface Lacking {
  engines: readonly string[];
  tables: readonly string[];
}

function dumpScript({ dialect, files }: RecoveryServer, copy: string, { engines, tables }: Lacking): string {
  const { client, dump } = dialect.programs;
  const login = shellWord(`--defaults-file=${files.client}`);
  const names = ["", ...tables].map((name) => `'${Buffer.from(name).toString("hex").toUpperCase()}'`);
  const obstacle = `SELECT CASE
  WHEN table_type = 'VIEW' OR ${isOf(["MRG_MYISAM", ...WITHOUT_ROWS])}
    THEN 'it has no rows of its own: copy the tables that it reads, and create it again'
  WHEN ${isOf(["MEMORY", ...engines])} OR HEX(CONCAT(table_schema, '.', table_name)) IN (${names.join()})
    THEN 'the recovered server lacks the rows that it had' ELSE '' END
  FROM information_schema.tables WHERE table_schema = _utf8mb4 x'$(hex "$1")' AND table_name = _utf8mb4 x'$(hex "$2")'`;
  // The dump has no DROP TABLE, so loading it cannot replace an existing table.
  return String.raw`# sh dump-table DATABASE TABLE: writes table.sql with all rows of the table, or fails.
set -e; cd /; export LC_ALL=C; rm -f ${copy}
hex() { printf %s "$1" | od -An -v -tx1 | tr -d ' \n'; }
why=$(${client} ${login} -NBe "${obstacle}")
if test -n "$why"; then printf '%s\n' "$1.$2 is not copied, because $why" >&2; exit 1; fi
${dump} ${login} ${dialect.dumpOptions} --skip-add-drop-table --result-file=${copy}.part -- "$1" "$2"
if grep -aqE "${OWN_DIRECTORY}" ${copy}.part; then
  sed -i -E "s#${OWN_DIRECTORY}##g" ${copy}.part
  echo "The table had a DATA DIRECTORY. Its copy has none."
fi
mv ${copy}.part ${copy}
`;
}

/**
 * Also writes the script that dumps a table. The server's account can modify that script, so the suggested command does
 * not run it as root.
 */
export async function adviceOf(
  server: RecoveryServer,
  { runAs, member }: RecoverySource,
  lacking: Lacking,
): Promise<Advice> {
  const { dialect, files, command, work } = server;
  const { client } = dialect.programs;
  const login = shellWord(`--defaults-file=${files.client}`);
  const pid = shellWord(files.pid);
  const stop = `pid=$(cat ${pid}) && kill "$pid" && while [ -e ${pid} ] && kill -0 "$pid"; do sleep 0.2; done`;
  const copy = shellWord(join(work.place.directory, "table.sql"));
  const asAccount = runAs?.name === undefined ? [] : ["runuser", "-u", runAs.name, "--"];
  const start = [...asAccount, "setsid", "-f", ...command].map(shellWord).join(" ");
  const script = join(work.place.directory, "dump-table");
  await writePrivately(work.job, script, dumpScript(server, copy, lacking));
  const socket = member && socketPathOf({ socketDirectory: member.socket_directory, socketName: member.socket_name });
  const live = `--host=localhost${socket ? ` --socket=${socket}` : ""} --user=root`;
  return {
    connect: [`${client} ${login}`],
    copyTable: [
      `DATABASE=shop TABLE=orders INTO=${shellWord(live)}`,
      `${[...asAccount, "sh", script].map(shellWord).join(" ")} "$DATABASE" "$TABLE" &&`,
      `  ${client} $INTO --database="$DATABASE" --binary-mode --max-allowed-packet=1G --init-command="${ONLY_ON_PRIMARY}" <${copy}`,
    ],
    stop: [stop],
    start: [`${start} >>${shellWord(work.place.logFile)} 2>&1`],
    newDataservice: [`${client} ${login} -e "${dialect.newIdentity}; DROP USER ${ACCOUNT}"`, stop],
  };
}
