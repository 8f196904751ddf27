/**
 * Classifies the processes of a stopping server: which may finish their work, and which must not delay the shutdown.
 *
 * The archiver only reads WAL and runs a command; it writes nothing that is acknowledged to a client. When its
 * postmaster is gone, it finishes the current copy, marks it as done, and starts no other. Killing it would leave a
 * truncated segment in the archive. So a server whose only remaining process is such an archiver can no longer write.
 * Spec: PROOF-2, FENCE-1
 */
import { readdirSync, readlinkSync } from "node:fs";
import { join } from "node:path";
import { readParentPid, serverProcesses, readProcessTitle } from "../../../os/processes.ts";

/**
 * Matches the title of an archiver that is copying a file. It ends with the file name. A session cannot imitate that,
 * because its title continues with the client's address.
 */
const ARCHIVING = /^postgres: (?:.*: )?archiver archiving [0-9A-F]{8}(?:[0-9A-F]{16})?(?:\.[0-9A-Za-z]+)*$/;
const HAS_CLIENT = /^postgres: .* (?:\S+\(\d+\)|\[local\])(?: |$)/;
const SENDER = /^postgres: (?:.*: )?walsender (.+?)(?: \S+\(\d+\)| \[local\]) (\S.*)$/;

/**
 * Whether a process is an archiver in the middle of a copy. Always false if the server does not update its process
 * titles.
 */
export function isArchiving(pid: number): boolean {
  return ARCHIVING.test(readProcessTitle(pid));
}

/**
 * The server's processes, except an archiver without a postmaster, which only finishes its last copy. Throws
 * CannotSeeProcesses.
 * Spec: PROOF-2, FENCE-1
 */
export function listPossibleWriters(dataDirectory: string): number[] {
  const pids = serverProcesses(dataDirectory);
  return pids.filter((pid) => pids.includes(readParentPid(pid) ?? 0) || !isArchiving(pid));
}

/** Counts the client sessions, all of which a smart shutdown waits for. Throws CannotSeeProcesses. */
export function countSessions(dataDirectory: string): number {
  return serverProcesses(dataDirectory).filter((pid) => HAS_CLIENT.test(readProcessTitle(pid)) && !isWalSender(pid))
    .length;
}

export function isWalSender(pid: number): boolean {
  return SENDER.test(readProcessTitle(pid));
}

/**
 * Whether a process is a WAL sender for a base backup or a logical consumer, rather than for a replica. The server
 * sends a logical consumer all remaining WAL before it writes the shutdown checkpoint. A physical sender's title shows
 * its position, or `START_REPLICATION` if it has just begun. A logical sender's title always shows `START_REPLICATION`,
 * but also names a database; up to PostgreSQL 15, only its open files reveal the database. Spec: FENCE-1
 */
export function isNonReplicaSender(pid: number): boolean {
  const [, who = "", activity = ""] = SENDER.exec(readProcessTitle(pid)) ?? [];
  if (activity === "" || activity.startsWith("streaming ")) return false;
  return activity !== "START_REPLICATION" || who.includes(" ") || hasDatabaseFilesOpen(pid);
}

/** Whether a process has files of a database open, which a replica's stream never needs. */
function hasDatabaseFilesOpen(pid: number): boolean {
  const directory = `/proc/${pid}/fd`;
  try {
    return readdirSync(directory).some((file) => /\/base\/\d+\/\d+/.test(readlinkSync(join(directory, file))));
  } catch {
    return false;
  }
}
