/** Promises that outlast their giver's pause or reboot, and their return. Spec: ALONE-8 */
import { describe, expect, test } from "vitest";
import { MAX_EXTRA_MS, getPromiseId } from "#shared/core/member/long-promises.ts";
import { promiseLeftMs, buildPrimaryRoute } from "#shared/core/member/promises.ts";
import { begin } from "#shared/core/member/step.ts";
import type { Lease, PromiseRequest } from "#shared/domain/messages.ts";
import { clocksAt, IN_RECOVERY, poll, type PollPatch, runningCluster } from "../builders.ts";
import { give, leaseOf, liveOf, type Member, memberPhases, openForMs, replyWith, TTL_MS } from "../member-events.ts";

const REQUEST: PromiseRequest = { holder: "db2", epoch: 4, bindsMs: 7_000, asker: "machine-2" };

function askAfter(member: Member, ms: number, request = REQUEST) {
  member.atMs += ms;
  return give(member, { kind: "asked-to-promise", clocks: clocksAt(member.atMs), request }).effects[0];
}

function boundForMs({ state: { durable, live }, atMs }: Member): number {
  return durable.promise ? promiseLeftMs(durable.promise, live.bootId, clocksAt(atMs)) : 0;
}

describe("a member that gives the primary a promise not to take over", () => {
  test.each([
    [1_000, undefined],
    [10_000, 70_000],
    [3_600_000, MAX_EXTRA_MS],
  ])(
    "lengthens the promise the longer the coordinator has been silent (silent for %i ms, extra ms: %s)",
    (ms, extraMs) => {
      const member = memberPhases["closed-idle"]();
      expect(askAfter(member, ms)).toEqual({ kind: "answer-promise", refusal: null, extraMs });
      expect(boundForMs(member)).toBe(7_000 + (extraMs ?? 0));
    },
  );

  test("does not lengthen the promise if the primary's agent is too old to waive it early", () => {
    const member = memberPhases["closed-idle"]();
    askAfter(member, 60_000, { ...REQUEST, asker: undefined });
    expect(boundForMs(member)).toBe(7_000);
  });

  test("stays bound for as long as an ordinary promise lasts after the primary gives back an extra-long promise", () => {
    const member = memberPhases["closed-idle"]();
    askAfter(member, 10_000);
    member.atMs += 20_000;
    give(member, replyWith(member, { promiseReturned: getPromiseId(member.state) }));
    expect(boundForMs(member)).toBe(7_000);
  });

  test("stays bound by its newer promise when the primary gives back an earlier one", () => {
    const member = memberPhases["closed-idle"]();
    askAfter(member, 10_000);
    const promiseReturned = getPromiseId(member.state);
    askAfter(member, 0);
    give(member, replyWith(member, { promiseReturned }));
    expect(boundForMs(member)).toBe(77_000);
  });

  test("stays bound to the real primary when a clone of the primary's host gives back a promise that the clone had requested", () => {
    const member = memberPhases["closed-idle"]();
    askAfter(member, 10_000);
    askAfter(member, 1_000, { ...REQUEST, asker: "a copy" });
    give(member, replyWith(member, { promiseReturned: getPromiseId(member.state) }));
    expect(boundForMs(member)).toBe(76_000);
  });

  // Spec: ID-16
  test.each([
    ["machine-1", null],
    ["a copy", "maybe-a-copy"],
    [undefined, "maybe-a-copy"],
  ])(
    "stays bound after a reboot, and refuses new promises if its host may be a copy (machine: `%s`, refusal: %s)",
    (machine, refusal) => {
      const member = memberPhases["closed-idle"]();
      member.state.live = { ...member.state.live, place: "boot-1/dir", machine: "machine-1" };
      give(member, replyWith(member, {}));
      askAfter(member, 10_000);
      const live = { ...liveOf(IN_RECOVERY, "boot-2"), place: "boot-2/dir", machine };
      const booted = { state: begin(member.state.durable, live, clocksAt(0)).state, atMs: 0 };
      expect(askAfter(booted, 0)).toMatchObject({ refusal });
      expect(boundForMs(booted)).toBe(77_000);
    },
  );
});

function promiseLong(member: Member, sentMs = member.atMs): Member {
  give(member, {
    kind: "promised",
    clocks: clocksAt(member.atMs),
    sent: clocksAt(sentMs),
    by: "db2",
    epoch: 4,
    bindsMs: 7_000,
    extraMs: 60_000,
  });
  return member;
}

describe("a primary that received an extra-long promise during an outage of the coordinator", () => {
  const RETURN = { returnPromises: [{ by: "db2", id: "1.1" }] };

  test("keeps writing while the promising member is silent, and stops well before the promise expires", () => {
    expect(openForMs(promiseLong(memberPhases.open()))).toBe(54_000 + TTL_MS);
  });

  test("gives connectors a route for no longer than one lease", () => {
    const member = promiseLong(memberPhases.open());
    openForMs(member, 30_000);
    expect(buildPrimaryRoute(member.state, clocksAt(member.atMs))?.validMs).toBeLessThanOrEqual(TTL_MS);
  });

  test("keeps writing on that promise even after the coordinator is back and grants an ordinary, shorter lease", () => {
    const member = promiseLong(memberPhases.open());
    give(member, replyWith(member, { lease: leaseOf(4) }));
    expect(openForMs(member)).toBe(54_000 + TTL_MS);
  });

  test.each([
    ["the coordinator asks for it back", RETURN],
    ["the electorate changes", { lease: { ...(leaseOf(4) as Lease), electorateVersion: 9 } }],
    ["promises must bind for longer", { lease: { ...(leaseOf(4) as Lease), promiseBindsMs: 9_000 } }],
  ])("no longer relies on the promise when %s", (_, reply) => {
    const member = promiseLong(memberPhases.open());
    give(member, replyWith(member, reply));
    expect(openForMs(member)).toBe(TTL_MS);
  });

  test("no longer relies on the promise when the promising member knows of a successor", () => {
    const member = promiseLong(memberPhases.open());
    give(member, {
      kind: "not-promised",
      clocks: clocksAt(member.atMs),
      by: "db2",
      epoch: 4,
      refusal: "epoch-superseded",
    });
    expect(openForMs(member)).toBe(TTL_MS);
  });

  test("ignores an extra-long promise that arrives after the coordinator has told it to give such promises back", () => {
    const member = memberPhases.open();
    member.atMs += 100;
    give(member, replyWith(member, RETURN));
    expect(openForMs(promiseLong(member, member.atMs - 100))).toBe(TTL_MS - 100);
  });
});

test.each([
  ["machine-1", "1.1"],
  ["a copy", undefined],
])(
  "the coordinator asks a primary to give back an extra-long promise only if it polls from the machine that got it (machine: %s)",
  (machine, id) => {
    const cluster = runningCluster();
    const replyTo = (host: string, patch: PollPatch) => {
      const { answer } = poll(cluster, host, { ...patch });
      if (answer.kind !== "reply") throw new Error(answer.kind);
      return answer.reply;
    };
    const promises = [{ holder: "db1", epoch: 1, remainingMs: 77_000, long: { id: "1.1", asker: "machine-1" } }];
    replyTo("db2", { promises });
    expect(replyTo("db1", { machine }).returnPromises?.[0]?.id).toBe(id);
    expect(replyTo("db2", {}).promiseReturned).toBeUndefined();
    replyTo("db1", { returnedPromises: [{ by: "db2", id: "1.1" }] });
    expect(replyTo("db2", {}).promiseReturned).toBe(id);
  },
);
