/** The commands that take, verify and list backups of the data. */
import type { Backup } from "#shared/protocol/backups.ts";
import { Failure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderBackup, renderVerifications } from "../render/jobs.ts";
import { getClient, requireService, writeJson } from "../session.ts";
import { type CommandSpec, COMMAND_DEFAULTS } from "./command.ts";
import { DETACH, runJob } from "./jobs.ts";
import { expectNoOperands } from "./operands.ts";
import { isLocal, RECOVERY_OPTIONS, RESTORE_HELP, runLocally } from "./recovery.ts";
import { renderArchive } from "#shared/protocol/listing-text.ts";

const VERIFY_HELP: typeof RESTORE_HELP = {
  operands: "verify",
  summary: "test the newest backup by restoring it",
  details: [
    "A member restores it into a scratch directory, replays the archive, reads every table with the server's own checks, and removes the directory. That is beside its data directory, or in backup_verify_directory.",
    "The coordinator prefers a replica's host; `datasource MEMBER verify` names the member. It is refused where disk or memory is short, and a failover or a switch ends it. So does `cancel verify`.",
    "A backup that fails does not count as good any more. `set verify_backup_every 7d` schedules it, and `backups` shows the results.",
    "With --here it runs on this host, needs no coordinator, and reports to none.",
  ],
  example: "backup verify",
};

export const BACKUP: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "backup",
  operands: "[verify | restore]",
  summary: "back up a replica, or the primary where the tool needs that",
  details: [
    "The host runs the tool that its agent.toml names. `datasource MEMBER backup` names the member.",
    "A failover or a switch does not wait for a backup, and ends it.",
    "`backup verify` tests the newest backup by restoring it: see `help backup verify`.",
    "`backup restore --to TIME --into DIR` recovers a copy on this host: see `help backup restore`.",
  ],
  example: "backup",
  options: [DETACH, ...RECOVERY_OPTIONS],
  complete: (before) => (before.length === 0 ? ["verify", "restore"] : []),
  findSubcommand: (word) => (word === "restore" ? RESTORE_HELP : word === "verify" ? VERIFY_HELP : null),
  run: (call, session) => {
    if (isLocal(call)) return runLocally(call, session);
    if (call.operands.join(" ") === "verify") return runJob(call, session, "verify", {});
    expectNoOperands(call, BACKUP);
    return runJob(call, session, "backup", {});
  },
};

export const BACKUPS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "backups",
  summary: "list the last backups and verifications, and the times that can be recovered",
  details: [
    "The list, newest first, shows what was made. RECOVERABLE is what the primary has found in backups and archive.",
  ],
  example: "backups",
  run: async (call, session) => {
    expectNoOperands(call, BACKUPS);
    const [client, service] = [getClient(session), requireService(session)];
    const request = Promise.all([client.backupList(service), client.verifications(service).catch(emptyIfNotFound)]);
    const [list, verifications] = await withProgress(session, "asking the coordinator", request);
    if (session.json) return writeJson(session, { ...list, verifications });
    const { backups, archive } = list;
    if (backups.length === 0) session.screen.note("There is no backup yet: `backup` takes one.\n");
    session.screen.write(backups.map(renderBackup).join("") + (archive ? renderArchive(archive) : ""));
    session.screen.write(renderVerifications(verifications));
    if (backups.length > 0 && verifications.length === 0)
      session.screen.note("No restore has been proved yet: `backup verify` does that.\n");
  },
};

/** Treats "not found" as an empty list, because a coordinator of version 0.3 has no API route for verifications. */
function emptyIfNotFound(error: unknown): Backup[] {
  if (error instanceof Failure && error.parts.code === "not-found") return [];
  throw error;
}
