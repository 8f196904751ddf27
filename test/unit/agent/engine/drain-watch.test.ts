/** Spec: SWITCH-12 */
import { expect, onTestFinished, test, vi } from "vitest";
import { DrainWatch } from "../../../../agent/engine/drain-watch.ts";
import { Deadline } from "../../../../agent/os/deadline.ts";

const TASK = { drainMs: 5_000, deadlineMs: 15_000, successor: "db2", stallMs: 400 };
const idle = (id: string, idleMs = 400) => [{ session: 7, id, idleMs }];

test("a switch does not terminate idle sessions until the transactions that were open at its start have ended", () => {
  const watch = new DrainWatch(TASK, null);
  const spared = [idle("a", 0), idle("a", 0), idle("b", 0)].map((open) => watch.record(open) && watch.sparesIdle);
  expect(spared).toEqual([true, true, false]);
});

test("in a switch's last round of waiting for transactions, idle sessions may be terminated, and no idle transaction is reported as a stall", () => {
  const watch = new DrainWatch({ ...TASK, stallMs: undefined }, null);
  expect(watch.record(idle("a", 60_000)).stalledMs).toBeNull();
  expect(watch.sparesIdle).toBe(false);
});

test.each([
  ["the same transaction stalls again", "a", TASK.drainMs, { repeaters: [], stalledMs: 400 }],
  ["the session's next transaction is terminated", "b", TASK.drainMs, { repeaters: [7], stalledMs: null }],
  ["with --no-kill it stalls instead", "b", 2 * TASK.deadlineMs, { repeaters: [], stalledMs: 400 }],
])("when a switch tries again after a session's idle transaction has stalled it, %s", (_, id, drainMs, expected) => {
  const expiry = vi.spyOn(Deadline.prototype, "isExpired", "get").mockReturnValue(true);
  onTestFinished(() => expiry.mockRestore());
  const first = new DrainWatch({ ...TASK, drainMs }, null);
  first.record(idle("a"));
  first.reportStall({ ended: 0, stalledMs: 400 });
  expect(new DrainWatch({ ...TASK, drainMs }, first).record(idle(id))).toEqual(expected);
});

test("a switch names each terminated session once, whether it had stalled the switch repeatedly or its transaction ran too long", async () => {
  const watch = new DrainWatch(TASK, null);
  const describe = (session: number) => ({
    session,
    user: "app",
    database: "shop",
    client: "web",
    ageMs: 400,
    isIdle: true,
  });
  const list = vi.fn(async () => [7, 8, 9].map(describe));
  const named = () => watch.reportTerminated(new Set([7, 8])).transactions?.oldest.map(({ session }) => session);
  await watch.noteDue({ repeaters: [], isDrained: false }, list);
  await watch.noteDue({ repeaters: [7], isDrained: false }, list);
  expect(named()).toEqual([7]);
  await watch.noteDue({ repeaters: [], isDrained: true }, list);
  await watch.noteDue({ repeaters: [], isDrained: true }, list);
  expect(named()).toEqual([7, 8]);
  expect(list).toHaveBeenCalledTimes(2);
});
