/** What a standby that was restarted says of its log: all that it holds, or only what it has come to. */
import { expect, test } from "vitest";
import {
  hasReplayedLocalWal,
  isWalEndCertain,
  type LogFacts,
} from "../../../../../agent/engine/postgres/wal/end-of-log.ts";

const END = { timeline: 1, lsn: "0/3000A28" };
const RESTARTED: LogFacts = {
  inRecovery: true,
  identified: END,
  current: null,
  received: null,
  replayed: END.lsn,
  controlTimeline: 1,
  stream: null,
  startupWaitsFor: null,
};

test.each(["RecoveryRetrieveRetryInterval", "RecoveryWalStream"])(
  "a restarted standby's WAL position counts as final once its replay waits for more WAL (wait event %s)",
  (at) => {
    const facts = { ...RESTARTED, startupWaitsFor: at };
    expect(hasReplayedLocalWal(facts)).toBe(true);
    expect(isWalEndCertain(facts, END)).toBe(true);
  },
);

// Spec: ID-14
test("a restarted standby's WAL position does not count as final while its replay is paused, or just after the replay resumes", () => {
  const paused = { ...RESTARTED, startupWaitsFor: "RecoveryPause" };
  expect(hasReplayedLocalWal(paused)).toBe(true);
  expect(isWalEndCertain(paused, END)).toBe(false);
  // It has taken up its own log again, whose end it has not seen.
  expect(isWalEndCertain({ ...RESTARTED, startupWaitsFor: null }, END)).toBe(false);
  // It is not always caught waiting.
  expect(isWalEndCertain({ ...RESTARTED, startupWaitsFor: null }, END, true)).toBe(true);
  expect(isWalEndCertain({ ...RESTARTED, startupWaitsFor: "RecoveryApplyDelay" }, END)).toBe(false);
});

test("a restarted standby's WAL position counts as final once it has received WAL on the timeline that it replays", () => {
  expect(isWalEndCertain({ ...RESTARTED, received: "0/3000000" }, END)).toBe(true);
  expect(isWalEndCertain({ ...RESTARTED, received: "0/4000000" }, END)).toBe(false);
  expect(isWalEndCertain({ ...RESTARTED, received: "0/3000000", identified: null }, END)).toBe(false);
});
