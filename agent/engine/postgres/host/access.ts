/** Finds the files of a server that its own account may not read or write. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Deadline } from "../../../os/deadline.ts";
import { listIfReadable } from "../../../os/files.ts";
import { runQuick } from "../../../os/programs.ts";
import { buildServerCommand, type ProgramOwner } from "./programs.ts";

const TESTS = {
  unreadable: "( ! -readable -o -type d ! -executable )",
  unwritable: "! -writable ! ( -type d -empty )",
};

/**
 * Searches the data directory, the WAL and the tablespaces as that account, so that its groups and ACLs count. Links and
 * temporary files are skipped. Returns what was found until the deadline.
 */
export async function findInaccessibleFiles(
  owner: ProgramOwner,
  kind: keyof typeof TESTS,
  deadline: Deadline,
): Promise<string[]> {
  const { dataDirectory } = owner;
  const tablespaces = listIfReadable(join(dataDirectory, "pg_tblspc")).map((oid) =>
    join(dataDirectory, "pg_tblspc", oid),
  );
  const roots = [dataDirectory, join(dataDirectory, "pg_wal"), ...tablespaces];
  const expression = `-name pgsql_tmp* -prune -o ! -type l ${TESTS[kind]} -print0`.split(" ");
  const command = buildServerCommand(owner, "find", ["-H", ...roots, ...expression]);
  // `find` runs in `/`, because a process in the data directory would be mistaken for the server. Its exit status is
  // ignored: it reports each directory that it cannot enter, and continues.
  const { stdout } = await runQuick(command, { timeoutMs: deadline.remainingMs, cwd: "/" });
  // A file that was just removed also looks unreadable and unwritable, so it is filtered out.
  return [...new Set(stdout.split("\0").slice(0, -1))].filter((path) => existsSync(path));
}
