/** Spec: WINDOW-1 */
import { expect, test } from "vitest";
import type { MemberState } from "#shared/core/member/state.ts";
import { watchInReigns } from "../../../agent/backup/watches.ts";
import { zPoll } from "#shared/domain/wire/poll.ts";

test("the agent's report on the backup archive names the primary's epoch only if the archive was inspected after the promotion", () => {
  let phase: object = { kind: "closed" };
  const windows = [{ fromWallMs: 10.5, toWallMs: 20.5 }];
  const report = { windows, failing: { forMs: 0.5, detail: "x".repeat(5_000) }, gap: null, ageMs: 0 };
  const watcher = watchInReigns(
    () => ({ phase }) as MemberState,
    () => ({ report }),
  );
  expect(watcher.report?.epoch).toBeUndefined();
  phase = { kind: "open", epoch: 2 };
  report.ageMs = 3_600_000;
  expect(watcher.report?.epoch).toBeUndefined();
  report.ageMs = 0;
  const sent = zPoll.shape.backup.unwrap().shape.archive.parse(watcher.report);
  expect(sent).toMatchObject({ epoch: 2, windows: [{ fromWallMs: 11, toWallMs: 20 }] });
});
