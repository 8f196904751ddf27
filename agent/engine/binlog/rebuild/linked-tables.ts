/**
 * Handles MariaDB tables with a `DATA DIRECTORY` during a rebuild. InnoDB stores the path of such a table in an `.isl`
 * file, and other storage engines use a symbolic link.
 *
 * InnoDB's tables get a new directory next to the copied data directory. They cannot stay inside the data directory,
 * where MariaDB crashes when a statement such as `OPTIMIZE TABLE` recreates them. They cannot use their original path
 * either, which may be on a disk that this host lacks.
 */
import { runScript, type Job } from "../../../os/job.ts";

const RELINK = `set -e; cd "$1"; for link in */*.isl; do
    test -e "$link" || continue
    table=\${link%.isl}.ibd
    test -f "$table" || { echo "the backup lacks $table, a table with a DATA DIRECTORY" >&2; exit 1; }
    database=$2/$(dirname "$link"); mkdir -p -m 700 "$database"
    mv "$table" "$database"; printf %s "$2/$table" >"$link"
    sync "$link" "$(dirname "$link")" "$database" "$2" "$2/.."
  done`;

/** The steps are ordered so that the old data directory always has a valid link to its table. */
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

/** Returns the directory in which a rebuild keeps these tables for the copy in `fresh`. */
export function linkedTablesDirectory(fresh: string): string {
  return fresh.replace(/\.clone-(\w+)$/, ".tables-$1");
}

/**
 * Moves the copy's InnoDB tables that have a `DATA DIRECTORY` to the directory `tables`, on the same disk, and corrects
 * their `.isl` links.
 *
 * `mariadb-backup` puts such a table into the data directory, next to a link that has its path on the source. On this
 * host that path belongs to another server's file. The table cannot stay in the data directory either, because
 * `OPTIMIZE TABLE` and similar statements would crash the server.
 */
export async function relinkTables(job: Job, copy: string, tables: string): Promise<void> {
  await runScript(job, RELINK, [copy, tables]);
}

/**
 * Frees the paths of the old data directory's tables that have a `DATA DIRECTORY`. Each table's file moves into the
 * directory `old`. A file on another disk stays on that disk, in a subdirectory named after `old`. Otherwise the new
 * server in `data` could not create these tables again, as it must after an earlier backup is restored.
 */
export async function putTablesAside(job: Job, old: string, data: string): Promise<void> {
  await runScript(job, PUT_ASIDE, [old, data]).catch((error: Error) =>
    job.warn(`the old files of tables with a DATA DIRECTORY were not moved aside (${error.message}): move them`),
  );
}
