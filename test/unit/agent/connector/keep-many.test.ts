/** What many sessions share while they move. Spec: KEEP-2 */
import { expect, onTestFinished, test, vi } from "vitest";
import { SharedQueryCache } from "../../../../agent/connector/keep/shared-query-cache.ts";
import { SaveSlots } from "../../../../agent/connector/keep/moves.ts";

test("when sessions queue to have their state saved for a switch, the one idle longest goes next, and a busy one is skipped", () => {
  const turns = new SaveSlots(1);
  const saved: string[] = [];
  const busy = new Set<string>();
  const session = (name: string): (() => void) => {
    const leave = (): void => void (!busy.has(name) && turns.take(leave) && saved.push(name));
    leave();
    return leave;
  };
  const [, active] = ["first", "active", "busy", "idle"].map(session);
  active?.();
  busy.add("busy");
  expect(saved).toEqual(["first"]);
  turns.release();
  expect(saved).toEqual(["first", "idle"]);
  turns.release();
  expect(saved).toEqual(["first", "idle", "active"]);
});

test("if a query fails while several sessions await its shared result, it is repeated only once, and the new result is cached briefly", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const answers = new SharedQueryCache<number>(1_000);
  let asked = 0;
  const get = (): Promise<number> => answers.get("db1", () => Promise.resolve(++asked));
  const failing = answers.get("db1", () => Promise.reject(new Error("closed")));
  expect(await Promise.all([failing.catch(String), get(), get()])).toEqual(["Error: closed", 1, 1]);
  vi.advanceTimersByTime(1_000);
  expect(await get()).toBe(2);
});
