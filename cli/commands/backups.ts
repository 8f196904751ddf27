/** Backups of the data: making one, the list, and the cancellation. */
import { setTimeout as delay } from "node:timers/promises";
import { copyText } from "#shared/domain/copy-progress.ts";
import type { Backup } from "#shared/protocol/backups.ts";
import { Failure, failure } from "../failure.ts";
import { startProgress, withProgress } from "../progress.ts";
import { renderArchive } from "../render/archive.ts";
import { logTime, plain, seconds } from "../render/text.ts";
import { clientOf, serviceOf, type Session, writeJson } from "../session.ts";
import { type Call, type CommandSpec, type OptionSpec, ORDINARY } from "./command.ts";
import { expectNoOperands } from "./operands.ts";
import { isLocal, RECOVERY_OPTIONS, RESTORE_HELP, runLocally } from "./recovery.ts";

const ASK_EVERY_MS = 500;
const HOW_TO_SEE = "`rex backups` shows it, and `rex cancel backup` ends it";

export const DETACH: OptionSpec = { flags: "--detach", summary: "do not wait for the end of the backup" };

export const BACKUP: CommandSpec = {
  ...ORDINARY,
  name: "backup",
  operands: "[restore]",
  summary: "back up a replica, or the primary where the tool needs that",
  details: [
    "The host runs the tool that its agent.toml names. `datasource MEMBER backup` names the member.",
    "A failover or a switch does not wait for a backup, and ends it.",
    "`backup restore --to TIME --into DIR` recovers a copy on this host: see `help backup restore`.",
  ],
  example: "backup",
  options: [DETACH, ...RECOVERY_OPTIONS],
  next: (before) => (before.length === 0 ? ["restore"] : []),
  partOf: (word) => (word === "restore" ? RESTORE_HELP : null),
  run: (call, session) => {
    if (isLocal(call)) return runLocally(call, session);
    expectNoOperands(call, BACKUP);
    return makeBackup(call, session, {});
  },
};

export const BACKUPS: CommandSpec = {
  ...ORDINARY,
  name: "backups",
  summary: "list the last backups, and the times that can be recovered",
  details: [
    "The list, newest first, shows what was made. RECOVERABLE is what the primary has found in backups and archive.",
  ],
  example: "backups",
  run: async (call, session) => {
    expectNoOperands(call, BACKUPS);
    const list = await withProgress(
      session,
      "asking the coordinator",
      clientOf(session).backupList(serviceOf(session)),
    );
    if (session.json) return writeJson(session, list);
    const { backups, archive } = list;
    if (backups.length === 0) session.screen.note("There is no backup yet: `backup` makes one.\n");
    session.screen.write(backups.map(renderBackup).join("") + (archive ? renderArchive(archive) : ""));
  },
};

/** `3 db2 done 2025-01-27 13:51:23.042 UTC (41.200 s) epoch 2 pgbackrest 1.2 GB 20250127-135123F` */
function renderBackup(backup: Backup): string {
  const { id, member, state, code, startedWallMs, endedWallMs, epoch, tool, label, detail } = backup;
  const took = endedWallMs === null ? "" : `(${seconds(endedWallMs - startedWallMs)})`;
  const words = [id, member, code ? `${state}(${code})` : state, logTime(startedWallMs), took, `epoch ${epoch}`, tool];
  return `${plain([...words, sizeOf(backup), label].filter(Boolean).join(" ") + (detail && `: ${detail}`))}\n${warningsOf(backup, "  ")}`;
}

function warningsOf({ warnings = [] }: Backup, indent = ""): string {
  return warnings.map((text) => `${indent}WARNING: ${plain(text)}\n`).join("");
}

function sizeOf({ bytes, totalBytes }: Backup): string {
  return bytes === null ? "" : copyText({ copiedBytes: bytes, totalBytes, leftMs: null });
}

export async function makeBackup(call: Call, session: Session, spec: { member?: string }): Promise<void> {
  const begun = await clientOf(session).beginBackup(serviceOf(session), spec);
  const name = `'${begun.member}@${serviceOf(session)}'`;
  if (!session.json) session.screen.write(`BACKING UP ${name} BY ${plain(begun.tool)}, AS BACKUP ${begun.id}\n`);
  const backup = call.options["detach"] === true ? begun : await untilEnded(session, begun);
  const { id, state, code, detail, label } = backup;
  if (session.json) writeJson(session, backup);
  else session.screen.write(warningsOf(backup));
  if (!session.json && state === "done")
    session.screen.write(`BACKUP OF ${name} WAS SUCCESSFUL${label && `: ${plain(label)}`}\n`);
  if (state === "failed")
    throw failure(
      "backup-failed",
      plain(`backup ${id} failed: ${code}: ${detail}`),
      "`rex backups` shows the last good one",
    );
}

/** For as long as the coordinator says that it runs: the agent times a tool out, and the coordinator a silent agent. */
async function untilEnded(session: Session, begun: Backup): Promise<Backup> {
  const continues = `backup ${begun.id} continues without this console`;
  let [backup, heardMs] = [begun, performance.now()];
  const progress = startProgress(session, () => `backup ${backup.id} ${sizeOf(backup)}`.trim());
  try {
    while (backup.state === "running") {
      if (performance.now() - heardMs > session.settings().followMs)
        throw failure("not-in-time", continues, HOW_TO_SEE);
      await delay(ASK_EVERY_MS, undefined, { signal: session.signal });
      const found = (await clientOf(session).backups(serviceOf(session)).catch(noneForNow)).find(
        ({ id }) => id === begun.id,
      );
      if (found) [backup, heardMs] = [found, performance.now()];
    }
    return backup;
  } catch (error) {
    throw session.signal.aborted ? failure("interrupted", continues, HOW_TO_SEE) : error;
  } finally {
    progress.stop();
  }
}

function noneForNow(error: unknown): Backup[] {
  if (error instanceof Failure && error.parts.retryable) return [];
  throw error;
}

export async function cancelBackup(session: Session): Promise<void> {
  const backup = await withProgress(
    session,
    "cancelling the backup",
    clientOf(session).cancelBackup(serviceOf(session)),
  );
  const outcome = backup.state === "done" ? "WAS COMPLETE BEFORE IT COULD BE CANCELLED" : "IS CANCELLED";
  if (session.json) writeJson(session, backup);
  else session.screen.write(`BACKUP ${backup.id} OF '${backup.member}@${serviceOf(session)}' ${outcome}\n`);
}
