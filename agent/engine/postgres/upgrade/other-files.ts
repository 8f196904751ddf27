/** Carries over what an operator keeps in the data directory, such as scripts and logs. `pg_upgrade` leaves it behind. */
import { lchownSync, linkSync, lstatSync, mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { CLUSTER_DIRECTORIES } from "../rebuild/files.ts";

/** These files describe the old cluster. */
const CLUSTER_FILES =
  /^(?:PG_VERSION|postmaster\.\w+|\w+\.signal|backup_(?:label|manifest).*|tablespace_map.*|current_logfiles|autoprewarm.*|\.?interrex\W.*|\.s\.PGSQL.*)$/;

/** Hard links take no time or space, whatever the files' size. What the new directory has already is left as it is. */
export function linkOtherFiles(old: string, fresh: string, warn: (text: string) => void): void {
  const own = new Set(readdirSync(fresh).filter((name) => CLUSTER_DIRECTORIES.test(name)));
  const names = readdirSync(old).filter((name) => !own.has(name) && !CLUSTER_FILES.test(name));
  const errors = linkAll(names, old, fresh);
  if (errors[0])
    warn(`${errors.length} of your files stay only in ${old}: copy them before \`upgrade finish\` (${errors[0]})`);
}

function linkAll(names: string[], from: string, to: string): string[] {
  const errors = names.flatMap((name) => {
    const [source, target] = [join(from, name), join(to, name)];
    try {
      const [found, present] = [lstatSync(source), lstatSync(target, { throwIfNoEntry: false })];
      if (!found.isDirectory() && !present) linkSync(source, target);
      if (!found.isDirectory() || present?.isDirectory() === false) return [];
      if (!present) mkdirSync(target, { mode: found.mode & 0o777 });
      if (!present && process.getuid?.() === 0) lchownSync(target, found.uid, found.gid);
      return linkAll(readdirSync(source), source, target);
    } catch (error) {
      return [(error as Error).message];
    }
  });
  syncDirectory(to);
  return errors;
}
