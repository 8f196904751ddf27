/** `it` for tests of the coordinator. Only the test moves the clock, and no test finds what another has stored. */
import { reset } from "cloudflare:test";
import { test, vi } from "vitest";
import { createService, foundedService } from "./service.ts";

export const it = test
  // Fixtures are set up in this order: the clock does not advance before anything is created.
  .extend("clock", { auto: true }, ({}, { onCleanup }) => {
    // In the future, so that no alarm fires by itself: it would be set for the same moment again and again.
    vi.useFakeTimers({ toFake: ["Date"], now: Date.now() + 3_600_000 });
    onCleanup(async () => {
      vi.useRealTimers();
      await reset();
    });
  })
  /** A dataservice whose agents have not polled yet. */
  .extend("unfounded", () => createService())
  /** A dataservice whose members are all ONLINE, with db1 as the primary. */
  .extend("service", () => foundedService());
