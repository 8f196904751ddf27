/** When a standby with an archive can receive no more WAL. */
import { expect, test } from "vitest";
import { ArchiveReceptionWatch, type WalReception } from "../../../../../agent/engine/postgres/wal/end-of-log.ts";

const PAUSING: WalReception = {
  streams: false,
  hasArchive: true,
  startupWaitsFor: "RecoveryRetrieveRetryInterval",
  retryMs: 500,
  idleMs: null,
};
const HELD: WalReception = { ...PAUSING, hasArchive: false, isArchiveHeld: true };

// Spec: FREEZE-1
test("after its stream ends, a standby counts as possibly receiving WAL until it has looked in the WAL archive again", () => {
  const watch = new ArchiveReceptionWatch();
  expect(watch.mayReceive(HELD, 0)).toBe(false);
  expect(watch.mayReceive({ ...HELD, streams: true }, 100)).toBe(true);
  expect(watch.mayReceive(HELD, 9_000)).toBe(true);
  expect(watch.mayReceive(PAUSING, 10_000)).toBe(true);
  // This may still be the pause that began before the archive was opened.
  expect(watch.mayReceive(PAUSING, 10_600)).toBe(true);
  expect(watch.mayReceive(PAUSING, 11_600)).toBe(false);
});
