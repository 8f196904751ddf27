/** What would make a disaster worse: badly placed hosts, and missing backups. */
import { timeText } from "../copy-progress.ts";
import { rex, rowsWith, say } from "./declare.ts";

const BACKUP = rex("backup");

export const BACKUP_WARNINGS = {
  "backup-old": rowsWith({ ageMs: 180_000_000 as number | null, maxAgeMs: 93_600_000 })({
    detail: ({ ageMs, maxAgeMs }) =>
      ageMs === null
        ? "There is no good backup yet."
        : `The last good backup is ${timeText(ageMs)} old, and max_backup_age allows ${timeText(maxAgeMs)}.`,
    remedy: () => say`Type ${BACKUP}, and check that interrex-backup.timer is enabled on the members.`,
    note: "A warning, once a host names a backup tool. `set max_backup_age_ms 0` switches it off.",
  }),
  "backup-failed": rowsWith({ member: "db2", said: "No space left on device" })({
    detail: ({ member, said }) => `The last backup, on ${member}, has failed: ${said.replace(/\.$/, "")}.`,
    remedy: () => say`Fix the cause, and type ${BACKUP}.`,
    note: "A warning, until a backup succeeds.",
  }),
};
