/** When a standby with an archive can receive no more WAL. */
import { expect, test } from "vitest";
import { ArchiveWatch, type Reception } from "../../../../../agent/engine/postgres/wal/end-of-log.ts";

const PAUSING: Reception = {
  streams: false,
  hasArchive: true,
  startupWaitsFor: "RecoveryRetrieveRetryInterval",
  retryMs: 500,
  restMs: null,
};
const HELD: Reception = { ...PAUSING, hasArchive: false, isArchiveHeld: true };

// Spec: FREEZE-1
test("a standby whose stream ends while its archive is held receives until it has asked that archive", () => {
  const watch = new ArchiveWatch();
  expect(watch.receives(HELD, 0)).toBe(false);
  expect(watch.receives({ ...HELD, streams: true }, 100)).toBe(true);
  expect(watch.receives(HELD, 9_000)).toBe(true);
  expect(watch.receives(PAUSING, 10_000)).toBe(true);
  // This may still be the pause that began before the archive was opened.
  expect(watch.receives(PAUSING, 10_600)).toBe(true);
  expect(watch.receives(PAUSING, 11_600)).toBe(false);
});
