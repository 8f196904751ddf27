/** The comparison of a table of conditions with a server, here a record of values. Real servers are in `test/servers/`. */
import { setImmediate as settle } from "node:timers/promises";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import {
  evaluateConditions,
  type Condition,
  ConditionMonitor,
  type DesiredState,
  BEFORE_BOOTSTRAP,
} from "../../../../agent/engine/conditions.ts";
import type { Observation } from "../../../../agent/engine/engine.ts";

interface Values {
  own: string;
  theirs: string;
}

const OWN: Condition<Values, () => Promise<void>> = {
  code: "standby-names-changed",
  guarantees: ["G6"],
  must: "own is on",
  evaluate: ({ own }) => (own === "on" ? null : { found: `own is ${own}`, remedy: "set own" }),
  restore: (restore) => restore(),
};
const THEIRS: Condition<Values, unknown> = {
  code: "fsync-off",
  guarantees: ["G2"],
  must: "theirs is on",
  evaluate: ({ theirs }) =>
    theirs === "on" ? null : { found: `theirs is ${theirs}`, remedy: "set theirs", isLatent: theirs === "later" },
};
const PRIMARY: DesiredState = { ...BEFORE_BOOTSTRAP, role: "primary" };
const RUNNING = { report: { state: "running" }, health: UNKNOWN_HEALTH } as Observation;

function watched() {
  const values = { own: "on", theirs: "on" };
  const agent = { orders: PRIMARY as DesiredState | null, duringProbe: () => {} };
  const restore = vi.fn<() => Promise<void>>(async () => void (values.own = "on"));
  const survey = vi.fn<() => Promise<Values>>(async () => ({ ...values }));
  const table = { everyProbe: [OWN], periodic: [THEIRS] };
  const conditions = new ConditionMonitor({
    table,
    actions: restore,
    probeFacts: () => values,
    survey,
    isIdle: () => true,
  });
  const probe = async () => {
    agent.duringProbe();
    return RUNNING;
  };
  const after = async (ms: number) => {
    vi.advanceTimersByTime(ms);
    const { health } = await conditions.observe(probe, () => agent.orders);
    await settle();
    return health;
  };
  return { values, agent, restore, survey, after };
}

beforeEach(() => void vi.useFakeTimers({ toFake: ["performance"] }));
afterEach(() => void vi.useRealTimers());

// Spec: WATCH-1
test("a changed setting that the agent owns is reported as a problem until it is restored, and then as a repair with its duration", async () => {
  const { values, after } = watched();
  expect(await after(1_000)).toEqual(UNKNOWN_HEALTH);
  values.own = "off";
  expect((await after(500)).troubles).toEqual([
    { code: "standby-names-changed", detail: "own is off", remedy: "set own", breaks: ["G6"] },
  ]);
  const repairs = [{ seq: 1, code: "standby-names-changed", detail: "own is off", breaks: ["G6"], gapMs: 700 }];
  expect(await after(200)).toMatchObject({ troubles: [], repairs });
});

test("if restoring a changed setting fails half-way, the agent reports the failure and tries again, even if the value looks right", async () => {
  const { values, restore, after } = watched();
  values.own = "off";
  restore.mockImplementationOnce(async () => {
    values.own = "on";
    throw new Error("no checkpoint");
  });
  await after(100);
  expect((await after(100)).troubles[0]?.detail).toBe("own is off; the agent could not restore it (no checkpoint)");
  expect(restore).toHaveBeenCalledTimes(1);
  await after(500);
  expect(await after(100)).toMatchObject({ troubles: [], repairs: [{ seq: 1 }] });
});

test("the agent checks the server's settings every few seconds, and reports a wrong setting until the next check finds it corrected", async () => {
  const { values, survey, after } = watched();
  values.theirs = "off";
  await after(100);
  values.theirs = "on";
  expect((await after(4_000)).troubles).toMatchObject([{ code: "fsync-off", breaks: ["G2"] }]);
  await after(1_000);
  expect(await after(100)).toEqual(UNKNOWN_HEALTH);
  expect(survey).toHaveBeenCalledTimes(2);
});

// Spec: WATCH-2
test("no setting is restored before the bootstrap, in MAINTENANCE, or during a task", async () => {
  const { values, agent, restore, after } = watched();
  values.own = "off";
  for (const orders of [BEFORE_BOOTSTRAP, null]) {
    agent.orders = orders;
    expect((await after(1_000)).troubles).toEqual([]);
  }
  agent.orders = PRIMARY;
  agent.duringProbe = () => void (agent.orders = null);
  expect((await after(1_000)).troubles).toEqual([]);
  agent.duringProbe = () => {};
  agent.orders = { ...PRIMARY, isMaintenance: true };
  expect((await after(1_000)).troubles).toMatchObject([{ code: "standby-names-changed" }]);
  expect(restore).not.toHaveBeenCalled();
});

test("--check fails for a setting that risks acknowledged commits only with synchronous durability", () => {
  const levels = (orders: DesiredState) =>
    evaluateConditions([OWN, THEIRS], { own: "off", theirs: "off" }, orders).map(({ level }) => level);
  expect(levels(BEFORE_BOOTSTRAP)).toEqual(["ok", "warning"]);
  expect(levels({ ...PRIMARY, sync: { version: 1, k: 1, members: ["db2"] } })).toEqual(["fail", "fail"]);
});

test("a wrong setting that would matter only in another role causes a warning in --check, but the running agent reports no problem", async () => {
  const { values, survey, after } = watched();
  values.theirs = "later";
  await after(1_000);
  expect(survey).toHaveBeenCalledOnce();
  expect(await after(100)).toEqual(UNKNOWN_HEALTH);
  const orders = { ...PRIMARY, sync: { version: 1, k: 1, members: ["db2"] } };
  expect(evaluateConditions([THEIRS], values, orders)).toMatchObject([{ level: "warning", remedy: "set theirs" }]);
});
