/** Requests the daily backup of a member in a container, as `interrex-backup.timer` does on a host. */
import { join } from "node:path";
import { DUE_FILE } from "../../config/backup-keys.ts";
import { repeat } from "../../os/wait.ts";
import { readConfigured } from "../setup/config-files.ts";
import type { Host } from "../setup/host.ts";
import { putFile } from "../../os/file-changes.ts";

const DAY_MS = 86_400_000;
/** 02:00 UTC. Every member asks at the same moment, so that the coordinator merges their requests into one backup. */
const DUE_MS = 7_200_000;
const POLL_INTERVAL_MS = 1_000;

/** Runs until `signal` aborts. Never rejects. */
export function requestDailyBackups(host: Host, signal: AbortSignal, wallMs = Date.now): Promise<void> {
  const today = (): number => Math.floor((wallMs() - DUE_MS) / DAY_MS);
  let lastRequestDay = today();
  return repeat({ everyMs: POLL_INTERVAL_MS, signal }, () => {
    if (today() <= lastRequestDay) return;
    lastRequestDay = today();
    try {
      if (readConfigured(host)?.tables["server"]?.["backup_tool"] === undefined) return;
      putFile({ path: join(host.state, DUE_FILE), content: "", mode: 0o644 });
    } catch (error) {
      host.writeError(`today's backup cannot be asked for: ${String(error)}\n`);
    }
  });
}
