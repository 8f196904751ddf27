/** What many sessions share while they move. Spec: KEEP-2 */
import { expect, onTestFinished, test, vi } from "vitest";
import { SharedQueryCache } from "../../../../agent/connector/keep/shared-query-cache.ts";
import { SaveSlots } from "../../../../agent/connector/keep/moves.ts";

test("the next turn to save a session's state for a switch goes to the session idle longest, and skips one that is busy again", () => {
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

test("if a query whose result several sessions share fails, only one other session repeats it, and the cached result expires", async () => {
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
