/** Spec: BACKUP-6 */
import { expect, test } from "vitest";
import type { RecoveryTarget } from "#shared/domain/recovery.ts";
import type { StoredBackup } from "../../../../../agent/backup/directory.ts";
import { chooseBackup } from "../../../../../agent/backup/binlog/recovery/plan.ts";
import { parsePrintedOptions } from "../../../../../agent/engine/binlog/server/defaults.ts";
import { selectNeededOptions } from "../../../../../agent/engine/binlog/server/needed-options.ts";
import type { ReplayPlan } from "../../../../../agent/backup/binlog/archive/recovery.ts";

test("a server restored from a backup uses the backup's storage options and the host's encryption keys, but none of the live server's paths", () => {
  const backups = `--innodb-page-size=8192 --innodb-data-file-path=/disk/ibdata1:12M;/other/ibdata2:1G:autoextend
--plugin-load-add=file_key_management.so --file-key-management-filename=/old/keys`;
  const hosts = `--innodb_page_size=16k --innodb_undo_directory=/undo --log-bin=/log/bin --init-file=/start.sql
--plugin-load=rpl_semi_sync_master=semisync_master.so;file_key_management --plugin-load-add=ha_archive
--loose-file_key_management_filename=keys --server-audit-file-path=/audit`;
  expect(selectNeededOptions(parsePrintedOptions(backups), parsePrintedOptions(hosts), "/home")).toEqual([
    ["innodb-page-size", "8192"],
    ["innodb-data-file-path", "ibdata1:12M;ibdata2:1G:autoextend"],
    ["file-key-management-filename", "/home/keys"],
    ["plugin-load-add", "file_key_management"],
    ["plugin-load-add", "ha_archive"],
  ]);
});

/** Each backup is named by its second, and has what the archive says of it. */
async function chosen(logs: Record<number, Partial<ReplayPlan>>, target: RecoveryTarget): Promise<string> {
  const all = Object.keys(logs).map(
    (second) =>
      ({ path: second, gtids: second, systemId: "7", consistentWallMs: Number(second) * 1_000 }) as StoredBackup,
  );
  const whole = { systemId: "7", files: [], completeToWallMs: null, gap: null, endsBefore: false };
  const archive = { plan: async ({ gtids }: { gtids: string }) => ({ ...whole, ...logs[Number(gtids)] }) };
  return (await chooseBackup(all, archive, { target, isScratch: false })).backup.path;
}

test("the newest backup before the target time is chosen, if the archived log continues from it", async () => {
  const logs = { 10: { completeToWallMs: 50_000 }, 20: { gap: "lost" }, 30: { completeToWallMs: 50_000 } };
  expect(await Promise.all([29_999, 30_000, 50_000].map((time) => chosen(logs, time)))).toEqual(["10", "30", "30"]);
  await expect(chosen(logs, 50_001)).rejects.toThrow("complete only up to 1970-01-01 00:00:50 UTC");
  await expect(chosen(logs, 9_999)).rejects.toThrow("no backup is from before");
});

test("a target time after a gap is refused, and the recoverable ranges are listed", async () => {
  const logs = { 10: { completeToWallMs: 15_000, gap: "a piece lacks" }, 30: { completeToWallMs: 40_000, gap: "too" } };
  await expect(chosen(logs, 20_000)).rejects.toThrow(
    /^a piece lacks: .*:10 UTC to .*:15 UTC, or .*:30 UTC to .*:40 UTC$/,
  );
  await expect(chosen(logs, "latest")).rejects.toMatchObject({ code: "not-recoverable" });
});

test("a recovery to `latest` chooses the newest backup even if the archived log ends before it", async () => {
  expect(await chosen({ 10: { completeToWallMs: 15_000 }, 30: { gap: "ends", endsBefore: true } }, "latest")).toBe(
    "30",
  );
});
