import { expect, test } from "vitest";
import { UpstreamWatch } from "../../../agent/engine/watches.ts";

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
test("the loss of the upstream is reported when the receiver has ended, so that its position is final", async () => {
  expect(await looksUntilLost((looks) => looks === 2)).toBe(2);
});

test("it is reported also if the receiver continues", async () => {
  expect(await looksUntilLost(() => false)).toBeGreaterThan(0);
});

test("and if the server refuses the question, or never answers it", async () => {
  expect(await looksUntilLost(() => Promise.reject(new Error("refused")))).toBe(1);
  expect(await looksUntilLost(() => new Promise(() => {}))).toBe(1);
});
