import { expect, onTestFinished, test, vi } from "vitest";
import type { Observation } from "../../../../agent/engine/engine.ts";
import { UpstreamWatch } from "../../../../agent/engine/watches.ts";

/** Ends the watch's connection, and returns how often the receiver was looked at until the loss was reported. */
async function looksUntilLost(hasEnded: (looks: number) => boolean | Promise<boolean>): Promise<number> {
  const lost = Promise.withResolvers<number>();
  let looks = 0;
  let end = () => {};
  const watch = new UpstreamWatch({
    connectionTo: (_upstream, onEnd) => {
      end = onEnd;
      return { connect: async () => {}, discard: () => {} };
    },
    hasReceiverEnded: async () => hasEnded((looks += 1)),
    onLost: () => lost.resolve(looks),
  });
  watch.watch({ host: "127.0.0.1", port: 1 });
  end();
  return lost.promise.finally(() => watch.close());
}

// Spec: FREEZE-1
test("a replica reports the loss of its upstream once its receiver has ended, so that its position is final", async () => {
  expect(await looksUntilLost((looks) => looks === 2)).toBe(2);
});

test("a replica reports the loss of its upstream even if its receiver keeps running", async () => {
  expect(await looksUntilLost(() => false)).toBeGreaterThan(0);
});

test("a replica's agent reports the loss of the upstream even if its own server refuses the query or never answers", async () => {
  expect(await looksUntilLost(() => Promise.reject(new Error("refused")))).toBe(1);
  expect(await looksUntilLost(() => new Promise(() => {}))).toBe(1);
});

const accepts = async () => {};
const hangs = () => new Promise<void>(() => {});
const rejects = (facts: object) => () => Promise.reject(Object.assign(new Error("no"), facts));
const refuses = rejects({ syscall: "connect", code: "ECONNREFUSED" });

// Spec: FENCE-9
test.each([
  ["falls silent", [accepts, hangs], true],
  ["is behind a filter that rejects", [accepts, rejects({ syscall: "connect" })], true],
  ["refuses the login", [accepts, hangs, rejects({ code: "28P01" })], false],
  ["answers again", [accepts, hangs, accepts], false],
  ["is dead", [accepts, refuses], true],
  ["refuses, and then falls silent", [accepts, refuses, hangs], true],
  ["has always refused", [refuses], false],
  ["was never reached", [hangs], false],
])(
  "a replica's agent reports its upstream as unreachable only if it stops answering after a successful login; an upstream that %s",
  async (_, attempts, isReported) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const ends: (() => void)[] = [];
    const watch = new UpstreamWatch({
      connectionTo: (_upstream, onEnd) => ({
        connect: attempts[ends.push(onEnd) - 1] ?? attempts.at(-1)!,
        discard: () => {},
      }),
      hasReceiverEnded: async () => true,
      onLost: () => {},
    });
    watch.watch({ host: "127.0.0.1", port: 1 });
    await vi.advanceTimersByTimeAsync(3_000);
    ends[0]!();
    await vi.advanceTimersByTimeAsync(10_250);
    const { health } = watch.annotate({ health: {} } as Observation);
    expect(health.upstreamWaitMs).toBe(isReported ? 10_000 : undefined);
    watch.close();
  },
);
