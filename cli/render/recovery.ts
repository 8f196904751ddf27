/** Renders the progress and the result of a recovery on this host. */
import { formatCopyProgress } from "#shared/domain/copy-progress.ts";
import { formatDuration } from "#shared/domain/durations.ts";
import {
  type ChosenBackup,
  formatRecoveryTime,
  type RecoveryResult,
  type RecoveryTarget,
  type RestoreOutcome,
  type VerifyOutcome,
} from "#shared/domain/recovery.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export function renderChosen({ label, consistentWallMs, bytes }: ChosenBackup): string {
  const facts = [
    consistentWallMs === null ? "" : `of ${formatRecoveryTime(consistentWallMs)}`,
    bytes === null ? "" : `(${formatCopyProgress({ copiedBytes: bytes, totalBytes: null, leftMs: null })})`,
  ];
  return ["FROM BACKUP", label, ...facts].filter(Boolean).join(" ");
}

export function renderRestored(restored: RestoreOutcome, to: RecoveryTarget): string {
  const { advice, engine, dataDirectory, socket, logFile } = restored;
  const block = (title: string, lines: string[]) => ["", title, ...lines.map((line) => `  ${line}`)];
  return joinLines([
    `RECOVERY TO ${to === "latest" ? "THE END OF THE ARCHIVE" : formatRecoveryTime(to)} WAS SUCCESSFUL`,
    ...describeOutcome(restored),
    `A server runs in ${dataDirectory}. It listens only on ${socket}, and logs to ${logFile}.`,
    ...block("To connect:", advice.connect),
    ...block("To copy a table back, with your names in the first line:", [
      ...advice.copyTable,
      `# The last line logs in to this host's live server. If that is not the primary, set ${engine === "postgres" ? "LIVE" : "INTO"} to a superuser's login there,`,
      "# or copy the dump to the primary's host and run the first and last lines there.",
    ]),
    ...block("To stop it, before you delete the directory:", advice.stop),
    ...block("To start it again:", advice.start),
    ...block("To make it an ordinary server:", advice.newDataservice),
    ...block("Then, to make it a new dataservice, after you have stopped any other server of this host:", [
      ...(engine === "postgres"
        ? advice.start
        : [`# Set datadir = ${dataDirectory} in the host's option file, and start its service.`]),
      "rex create NAME --members HOST --primary HOST --join",
      `rex agent setup --join --data-directory '${dataDirectory.replaceAll("'", `'\\''`)}' --apply`,
    ]),
  ]);
}

export function renderVerified(verified: VerifyOutcome): string {
  const { backup, tables, databases } = verified;
  return joinLines([
    `VERIFICATION OF BACKUP ${backup.label} WAS SUCCESSFUL`,
    ...describeOutcome(verified),
    `Tables read: ${tables}. Databases: ${databases}. No damage was found.`,
  ]);
}

function describeOutcome({ lastTransaction: last, tookMs, warnings }: RecoveryResult): string[] {
  const applied =
    last === null
      ? "No transaction was applied after the backup."
      : `The last transaction applied${last.id === null ? "" : ` is ${last.id}, which`} committed at ${formatRecoveryTime(last.committedWallMs)}.`;
  return [`${applied} It took ${formatDuration(tookMs)}.`, ...warnings.map((text) => `WARNING: ${text}`)];
}

function joinLines(lines: string[]): string {
  return lines.map((line) => `${sanitize(line)}\n`).join("");
}
