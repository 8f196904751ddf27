import { expect, test } from "vitest";
import { checkClock } from "../../../../agent/tools/check/clock.ts";

test.each([
  [0, "the same within 14 s"],
  [12_000, "the same within 14 s"],
  [-5_000, "5 s ahead"],
  [17_000, "5 s behind"],
])(
  "if the coordinator takes 12 s to respond, and dates its response %i ms after the request, the host's clock is reported as %s",
  (theirsMs, found) => {
    expect(checkClock({ sentMs: 0, theirsMs, receivedMs: 12_000 }).found).toContain(found);
  },
);
