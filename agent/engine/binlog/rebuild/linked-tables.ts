/** MariaDB's tables with a `DATA DIRECTORY`. InnoDB has such a table's path in a file `.isl`, and other engines in a symbolic link. */
import { runScript, type Job } from "../../../os/job.ts";

const RELINK = `set -e; cd "$1"; for link in */*.isl; do
    test -e "$link" || continue
    table=\${link%.isl}.ibd
    test -f "$table" || { echo "the backup lacks $table, a table with a DATA DIRECTORY" >&2; exit 1; }
    database=$2/$(dirname "$link"); mkdir -p -m 700 "$database"
    mv "$table" "$database"; printf %s "$2/$table" >"$link"
    sync "$link" "$(dirname "$link")" "$database" "$2" "$2/.."
  done`;

/** At each step the old directory leads to its table. */
const PUT_ASIDE = `set -e; cd "$1"; for link in */*.isl */*.M[YA][DI]; do
    case $link in
      *.isl) inside=\${link%.isl}.ibd; file=$(cat "$link" 2>/dev/null) ;;
      *) inside=$link; file=$(readlink "$link") ;;
    esac || continue
    test -f "$file" && ! test "$file" -ef "$2/$link" || continue
    if ln "$file" "$link.new" 2>/dev/null; then
      mv "$link.new" "$inside"; test "$link" = "$inside" || rm "$link"
    else
      kept=$(dirname "$file")/$(basename "$1")/$(basename "$file"); mkdir -p "$(dirname "$kept")"; ln "$file" "$kept"
      if test -L "$link"; then ln -s "$kept" "$link.new"; else printf %s "$kept" >"$link.new"; fi
      mv "$link.new" "$link"
    fi
    rm "$file"
  done`;

/** Where a rebuild keeps these tables of the copy that it makes in `fresh`. */
export function tablesOf(fresh: string): string {
  return fresh.replace(/\.clone-(\w+)$/, ".tables-$1");
}

/**
 * `mariadb-backup` puts such a table among the others, beside a link to where the source has it. On this host that path leads to
 * another server's file. The table cannot stay in the data directory either: the server would crash when it next rebuilds the
 * table, as `OPTIMIZE TABLE` does. So it is moved to the directory `tables`, on the same disk.
 */
export async function relinkTables(job: Job, copy: string, tables: string): Promise<void> {
  await runScript(job, RELINK, [copy, tables]);
}

/**
 * Moves the tables of the data directory `old` into it, or on another disk into a subdirectory of its name. The server in `data`
 * could not create them again, as it must after the restore of an earlier backup.
 */
export async function putTablesAside(job: Job, old: string, data: string): Promise<void> {
  await runScript(job, PUT_ASIDE, [old, data]).catch((error: Error) =>
    job.warn(`the old files of tables with a DATA DIRECTORY were not moved aside (${error.message}): move them`),
  );
}
