/** Writes or deletes the systemd timer that requests a daily backup. It is enabled only at the operator's request. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { BACKUP_TIMER, DUE_FILE } from "../../config/backup-keys.ts";
import { systemctl } from "./changes.ts";
import type { Host } from "./host.ts";
import { BACKUP_UNIT, backupTimer, backupUnit } from "./units.ts";
import { type Change, deleteFile, writeFile } from "../../os/file-changes.ts";

/** Pass null as `stateDirectory` on a host that makes no backups, to remove the timer. */
export function backupTimerChanges(host: Host, stateDirectory: string | null): Change[] {
  const [timer, unit] = [join(host.units, BACKUP_TIMER), join(host.units, BACKUP_UNIT)];
  if (stateDirectory !== null) {
    const files = { [timer]: backupTimer(), [unit]: backupUnit(join(stateDirectory, DUE_FILE)) };
    return Object.entries(files).flatMap(([path, content]) =>
      writeFile({ path, content, mode: 0o644 }, `write ${path}`),
    );
  }
  const apply = async (): Promise<void> => void (await systemctl(host, "disable", "--now", BACKUP_TIMER));
  const disable = host.hasSystemd && existsSync(timer) ? [{ what: `disable ${BACKUP_TIMER}`, details: [], apply }] : [];
  return [...disable, ...deleteFile(timer), ...deleteFile(unit)];
}
