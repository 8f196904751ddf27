/**
 * Extracts errors and warnings from the output of `mariadb-backup`, which also has a line for each file and dumps of
 * damaged pages.
 */
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { extractWarnings } from "#shared/domain/warnings.ts";
import { formatLastOutput, type ProgramResult } from "../../os/programs.ts";
import { formatNameList, decodeTableName } from "../binlog/rebuild/tables.ts";
import { Refusal } from "../refusal.ts";
import type { Job } from "../../os/job.ts";

/** Lines that must not be passed on, because they contain table rows or the password of the keys. */
const PRIVATE = /^ ?len \d+; hex |Encryption plugin parameter/;
/** Harmless warnings about the tool's own process, which every run prints on some hosts. */
const NOISE = /streams is left open|io_uring|liburing|native[ _]aio|O_DIRECT|memory pressure/i;

const KEYS_REMEDY = "check that all members have the same encryption keys";

export const DAMAGE_REMEDY = "switch to a member that can read them, and provision this one";

/** Describes the tables in which the tool found damage, and what to do. Returns null if it found none. */
export function describeDamage({ output }: Pick<ProgramResult, "output">): string | null {
  const findTables = (pattern: RegExp) => [
    ...new Set([...output.matchAll(pattern)].map(([, file = ""]) => decodeTableName(file))),
  ];
  const innodb = findTables(/File (.+) seems to be corrupted/g);
  if (innodb.length > 0)
    return `the server that is copied has damaged pages in ${formatNameList(innodb)}: ${DAMAGE_REMEDY}`;
  const [unlinked] = findTables(/Can't open datafile (\S+)/g);
  if (unlinked !== undefined) {
    const remedy = `if a crash has left ${unlinked}.isl empty there, write the path of the table's file into it; or ${DAMAGE_REMEDY}`;
    return `the server that is copied has a table whose file cannot be opened, ${unlinked}: ${remedy}`;
  }
  const aria = findTables(/aria_read \w+ from (.+) failed with error/g);
  if (aria.length === 0) return null;
  const remedy =
    "on the primary run ALTER TABLE ... ENGINE=InnoDB, or CHECK TABLE if the table is not encrypted and has no DATA DIRECTORY";
  return `mariadb-backup cannot read the Aria table ${formatNameList(aria)}, which is damaged, encrypted or has a DATA DIRECTORY: ${remedy}`;
}

/** Prefers the tool's error lines, if there are any, because its last lines only describe its shutdown. */
export function describeBackupFailure(end: ProgramResult): string {
  const lines = end.output.split("\n").filter((line) => !PRIVATE.test(line));
  const errors = lines.filter((line) => /\berror\b|\bfailed\b/i.test(line) && !line.includes("my_thread_global_end"));
  const message = formatLastOutput({ ...end, output: (errors.length > 0 ? errors.slice(0, 5) : lines).join("\n") });
  const hasKeys = end.output.includes("Loading encryption plugin");
  return (
    describeDamage(end) ??
    (hasKeys && /crypt|key|checkpoint|corrupt/i.test(message) ? `${message}: ${KEYS_REMEDY}` : message)
  );
}

export function listBackupWarnings({ output }: Pick<ProgramResult, "output">): string[] {
  return extractWarnings(output)
    .filter((line) => !NOISE.test(line) && !PRIVATE.test(line))
    .map((line) => redactPasswords(`mariadb-backup: ${line.replace(/^(?:\[\d+\] )?[\d-]+ +[\d:]+ (?:\d+ )?/, "")}`));
}

/** Runs `mariadb-backup`, and passes its warnings on. Throws a Refusal if it has found damaged pages. */
export async function runMariadbBackup(
  job: Job,
  argv: [string, ...string[]],
  variables?: Record<string, string>,
): Promise<void> {
  const ends: ProgramResult[] = [];
  await job.run(argv, variables, (end) => ends.push(end)).catch(() => job.signal.throwIfAborted());
  for (const end of ends) {
    for (const line of listBackupWarnings(end)) job.warn(line);
    const damage = describeDamage(end);
    if (damage !== null) throw new Refusal("damaged-pages", damage);
    if (end.ok) return;
  }
  throw new Error(`mariadb-backup: ${ends.map(describeBackupFailure).join()}`);
}
