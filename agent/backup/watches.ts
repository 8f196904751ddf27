/** Monitors the archive and the backup timer between backups, on a host with a backup tool. */
import { clampArchiveReport } from "#shared/domain/archive.ts";
import type { ArchiveHost, ArchiveWatcher } from "./driver.ts";
import { runQuick } from "../os/programs.ts";
import { repeat } from "../os/wait.ts";
import { BACKUP_TIMER } from "../config/backup-keys.ts";
import type { ArchiveReport } from "#shared/domain/messages.ts";

/** A timer that is off is checked more often, so that the warning clears soon after the operator enables it. */
const TIMER_EVERY_MS = { off: 30_000, otherwise: 600_000 };
const SYSTEMCTL_TIMEOUT_MS = 10_000;
/**
 * The tolerance when a report's time is compared with the start of the reign, because a watcher may round the report's
 * age.
 */
const ROUNDING_MS = 5;

/**
 * Wraps an archive watcher. Its report gets the current epoch only if the report was made after this member became the
 * primary. Spec: WINDOW-1
 */
export function watchInReigns(
  member: ArchiveHost["member"],
  watch: (member: ArchiveHost["member"]) => ArchiveWatcher | undefined,
): ArchiveWatcher {
  let reign: { epoch: number; sinceMs: number } | null = null;
  const trackReign: typeof member = () => {
    const state = member();
    if (state?.phase.kind !== "open") reign = null;
    else if (reign?.epoch !== state.phase.epoch) reign = { epoch: state.phase.epoch, sinceMs: performance.now() };
    return state;
  };
  const watcher = watch(trackReign);
  return {
    get report(): ArchiveReport | undefined {
      trackReign();
      const report = watcher?.report;
      if (!report) return undefined;
      const isFromThisReign = reign !== null && performance.now() - report.ageMs + ROUNDING_MS >= reign.sinceMs;
      return { ...clampArchiveReport(report), epoch: isFromThisReign ? reign?.epoch : undefined };
    },
    handOver: async () => watcher?.handOver?.(),
    closeGaps: watcher?.closeGaps,
  };
}

/**
 * Calls `onState` periodically with whether the systemd timer is active, or with undefined if there is no such timer or
 * systemd does not respond.
 */
export function watchTimer(onState: (isOn: boolean | undefined) => void): void {
  const command = { file: "systemctl", args: ["show", "--property=LoadState,ActiveState", BACKUP_TIMER] };
  let isOn: boolean | undefined;
  const everyMs = () => (isOn === false ? TIMER_EVERY_MS.off : TIMER_EVERY_MS.otherwise);
  void repeat({ everyMs, ref: false }, async () => {
    const { stdout } = await runQuick(command, { timeoutMs: SYSTEMCTL_TIMEOUT_MS });
    isOn = /^LoadState=loaded$/m.test(stdout) ? /^ActiveState=active$/m.test(stdout) : undefined;
    onState(isOn);
  });
}
