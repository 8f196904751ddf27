/** Builds the shell commands that a finished recovery suggests to the operator. */
import { join } from "node:path";
import type { RestoreAdvice } from "#shared/domain/recovery.ts";
import { writePrivately } from "../../../os/job.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import type { RecoverySource } from "../../recovery/driver.ts";
import { renderConninfo } from "../../../engine/postgres/connection/conninfo-params.ts";
import { PRIVATE_FILES } from "./prepare.ts";
import { type RecoveryLogin, RECOVERY_PORT, type PostgresRecoveryServer } from "./server.ts";

/**
 * For the table and each of its partitions and children, returns a `--table` option for pg_dump, or the reason why a
 * dump would miss rows.
 */
const TABLES_SQL = `WITH RECURSIVE tree (id, is_named) AS (
  SELECT :'name'::regclass::oid, true UNION SELECT inhrelid, false FROM pg_inherits JOIN tree ON inhparent = id)
SELECT CASE
  WHEN relkind = 'r' AND relpersistence = 'u' THEN format('%s is unlogged, so no backup has its rows', id::regclass)
  WHEN is_named AND relkind NOT IN ('r', 'p', 'S')
    THEN format('%s has no rows of its own: copy the tables that it reads, and create it again', id::regclass)
  WHEN EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = id AND deptype = 'e')
    THEN format('%s belongs to an extension, so pg_dump leaves it out: use COPY', id::regclass)
  ELSE format('--table=%I.%I', nspname, relname) END
FROM tree JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace`;

/**
 * Reorders a partition's dump so that the partition is attached after its indexes are built. Otherwise it would first
 * inherit the indexes of its live parent, and its own would then fail as duplicates.
 */
const ATTACH_LATE_AWK = String.raw`{ entry[NR] = $0 }
/^[0-9]+; [1-9][0-9]* [0-9]+ (INDEX|CONSTRAINT) / { last = NR }
END { for (n = 1; n <= NR; n++) {
  if (n < last && entry[n] ~ /^[0-9]+; 0 0 TABLE ATTACH /) held = held entry[n] "\n"; else print entry[n]
  if (n == last) printf "%s", held } }`;

/**
 * Returns the suggested commands, and writes the script that dumps a table. The server's account can modify that
 * script, so the suggested command does not run it as root.
 */
export async function buildPostgresAdvice(
  server: PostgresRecoveryServer,
  { user, database }: RecoveryLogin,
  { runAs, member }: RecoverySource,
): Promise<RestoreAdvice> {
  const { directory, dataDirectory, socketDirectory, logFile } = server.work.paths;
  const shellLine = (...args: string[]) => args.map(shellQuote).join(" ");
  const client = (name: string) =>
    shellLine(server.program(name), "-h", socketDirectory, "-p", String(RECOVERY_PORT), "-U", user);
  const account = runAs ? ["runuser", "-u", runAs.name ?? String(runAs.uid), "--"] : [];
  const control = (...args: string[]) => shellLine(...account, server.program("pg_ctl"), "-D", dataDirectory, ...args);
  const [script, dump] = [join(directory, "dump-table"), shellQuote(join(directory, "table.dump"))];
  const list = shellQuote(join(directory, "table.list"));
  const query = `${client("psql")} -XAtq -v ON_ERROR_STOP=1 -v name="$2"`;
  const live = { ...(member && { host: member.socket_directory }), port: String(member?.port ?? 5432), user };
  const text = `# sh dump-table DATABASE TABLE: writes table.dump with all rows of the table, or fails.
# For a partition it also writes table.list, the order in which to restore its parts, and prints that file's path.
set -ef; cd /; rm -f ${dump} ${list}; export PGDATABASE="$1"
tables=$(${query} <<'END'
${TABLES_SQL}
END
)
if printf '%s\\n' "$tables" | grep -av '^--table=' >&2; then exit 1; fi
IFS='\n'
${client("pg_dump")} --strict-names $tables -Fc -f ${dump}
partition=$(echo "SELECT relispartition FROM pg_class WHERE oid = :'name'::regclass" | ${query})
[ "$partition" = t ] || exit 0
entries=$(${shellLine(server.program("pg_restore"))} --list ${dump})
printf '%s\\n' "$entries" | LC_ALL=C awk '${ATTACH_LATE_AWK}' >${list}
printf '%s\\n' ${list}
`;
  await writePrivately(server.work.job, script, text);
  return {
    connect: [`${client("psql")} -d ${shellQuote(database)}`],
    copyTable: [
      `DATABASE=${shellQuote(database)} TABLE=public.orders LIVE=${shellQuote(renderConninfo(new Map(Object.entries(live))))}`,
      `TABLE_LIST=$(${shellLine(...account, "sh", script)} "$DATABASE" "$TABLE") &&`,
      `  PGDATABASE="$DATABASE" ${shellLine(...account, server.program("pg_restore"))} --single-transaction \${TABLE_LIST:+"-L$TABLE_LIST"} -d "$LIVE" <${dump}`,
    ],
    stop: [control("stop")],
    start: [control("-l", logFile, "start")],
    newDataservice: [control("stop"), shellLine("rm", ...PRIVATE_FILES.map((name) => join(dataDirectory, name)))],
  };
}
