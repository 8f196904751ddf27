import { describe, expect, test } from "vitest";
import {
  acceptRoute,
  isCoveredByProof,
  findDialableProof,
  isSuperseded,
  NO_ROUTE,
  READ_WRITE,
  type RouteState,
} from "#shared/core/connector/route-proof.ts";
import type { ReadWriteRoute } from "#shared/core/connector/route-rules.ts";
import { holding, route } from "./peers.ts";
import { fc } from "../../../tools/fuzz/property.ts";

function accept(...routes: [ReadWriteRoute, number][]): RouteState {
  return routes.reduce((state, [next, sentMs]) => acceptRoute(state, next, sentMs).state, NO_ROUTE);
}

const target = { member: "db1", host: "127.0.0.1", port: 1 };
const destination = { epoch: 4, target };

describe("a route that a connector receives", () => {
  // Spec: DOOR-1
  test("is valid until it expires, timed from when its request was sent", () => {
    const state = accept([route(4, 1, 500), 1_000]);
    expect(isCoveredByProof(state, destination, 1_499)).toBe(true);
    expect(isCoveredByProof(state, destination, 1_500)).toBe(false);
    expect(findDialableProof(state, 1_500)).toBe(null);
  });

  test("that arrives late never shortens a longer proof of the same epoch", () => {
    const state = accept([route(4, 1, 500), 1_000], [route(4, 1, 500), 900]);
    expect(isCoveredByProof(state, destination, 1_499)).toBe(true);
  });

  // Spec: DOOR-3
  test("of a lower epoch is ignored", () => {
    const before = accept([route(4, 1), 0]);
    expect(acceptRoute(before, route(3, 2), 10)).toEqual({ state: before, change: "ignored" });
  });

  // Spec: DOOR-3
  test("with a lower epoch is accepted once the route proof of the higher epoch has been expired for a minute", () => {
    const before = accept([route(4, 1), 0]);
    const endMs = before.proof!.validUntilMs;
    expect(acceptRoute(before, route(3, 2), endMs + 59_999).change).toBe("ignored");
    expect(acceptRoute(before, route(3, 2), endMs + 60_000).state.proof).toMatchObject({ epoch: 3 });
  });

  // Spec: DOOR-3
  test("of a higher epoch supersedes the old one, with or without a primary, even at the same address", () => {
    for (const port of [1, 2, null]) {
      const state = accept([route(4, 1), 0], [route(5, port), 10]);
      expect(isSuperseded(state, destination)).toBe(true);
      expect(isCoveredByProof(state, destination, 11)).toBe(false);
    }
  });

  test("with another address in the same epoch replaces the current route, unless it was requested before the current route", () => {
    expect(isSuperseded(accept([route(4, 1), 10], [route(4, 2), 20]), destination)).toBe(true);
    expect(isSuperseded(accept([route(4, 1), 10], [route(4, 2), 5]), destination)).toBe(false);
  });

  test("with the same epoch but no primary makes new clients wait, while open sessions continue", () => {
    const state = accept([route(4, 1, 500), 0], [route(4, null), 10]);
    expect(findDialableProof(state, 20)).toBe(null);
    expect(isCoveredByProof(state, destination, 499)).toBe(true);
    expect(isSuperseded(state, destination)).toBe(false);
  });

  // Spec: SWITCH-2
  test("does not release waiting clients if it is older than the route that made them wait", () => {
    for (const word of [route(4, null), holding(route(4, 1))]) {
      const held: [ReadWriteRoute, number][] = [
        [route(4, 1, 500), 0],
        [word, 10],
      ];
      expect(findDialableProof(accept(...held, [route(4, 1), 5]), 20)).toBe(null);
      expect(findDialableProof(accept(...held, [route(4, 1), 15]), 20)).toMatchObject({ epoch: 4 });
    }
  });

  test("with an order to hold new clients renews the route proof of open sessions, and the order is ignored if a newer route is known", () => {
    const held = acceptRoute(accept([route(4, 1, 500), 0]), holding(route(4, 1, 500)), 10);
    expect(held.change).toBe("changed");
    expect(isCoveredByProof(held.state, destination, 509)).toBe(true);
    expect(isSuperseded(held.state, destination)).toBe(false);
    expect(acceptRoute(held.state, holding(route(4, 1, 500)), 20).change).toBe("renewed");

    const late = acceptRoute(accept([route(4, 1, 500), 10]), holding(route(4, 1, 500)), 5);
    expect(late.change).toBe("renewed");
    expect(findDialableProof(late.state, 20)).toMatchObject({ epoch: 4 });
  });

  test("with a new epoch and an order to hold new clients cuts the old primary's sessions, and admits no new client", () => {
    const state = accept([route(4, 1), 0], [holding(route(5, 2)), 10]);
    expect(isSuperseded(state, destination)).toBe(true);
    expect(findDialableProof(state, 20)).toBe(null);
    expect(
      findDialableProof(accept([route(4, 1), 0], [holding(route(5, 2)), 10], [route(5, 2), 20]), 20),
    ).toMatchObject({
      epoch: 5,
    });
  });

  test("with a time that is NaN is ignored", () => {
    expect(acceptRoute(NO_ROUTE, route(1, 1, Number.NaN), 0).change).toBe("ignored");
    expect(acceptRoute(NO_ROUTE, route(1, 1), Number.NaN).change).toBe("ignored");
  });
});

// Spec: DOOR-1
test("a connector forwards only with a valid route proof of the newest epoch, in whatever order the routes arrive", async () => {
  const arrival = fc.record({
    epoch: fc.integer({ min: 1, max: 3 }),
    port: fc.option(fc.integer({ min: 1, max: 2 }), { nil: null }),
    validMs: fc.integer({ min: 0, max: 100 }),
    sentMs: fc.integer({ min: 0, max: 100 }),
  });
  await fc.assert(
    fc.property(fc.array(arrival, { maxLength: 12 }), fc.integer({ min: 0, max: 220 }), (arrivals, nowMs) => {
      const state = accept(
        ...arrivals.map((a): [ReadWriteRoute, number] => [route(a.epoch, a.port, a.validMs), a.sentMs]),
      );
      const highest = Math.max(0, ...arrivals.map((a) => a.epoch));
      const isProved = (epoch: number, port: number): boolean =>
        epoch === highest && arrivals.some((a) => a.epoch === epoch && a.port === port && nowMs < a.sentMs + a.validMs);
      const destinations = [1, 2, 3].flatMap((epoch) => [1, 2].map((port) => ({ epoch, target: { ...target, port } })));
      const covered = destinations.filter((candidate) => isCoveredByProof(state, candidate, nowMs));
      expect(covered.filter(({ epoch, target: { port } }) => !isProved(epoch, port))).toEqual([]);
      expect(covered.length).toBeLessThanOrEqual(1);
    }),
  );
});

// Spec: DOOR-7
describe("a primary whose server the connector has found down", () => {
  const dated = { service: "read-write", epoch: 1, target, hold: false, validMs: 5_000, heardMsAgo: 0 } as const;
  const first = READ_WRITE.accept(NO_ROUTE, dated, 0).state;
  const down = READ_WRITE.foundDown?.(first, { epoch: 1, target }, 500) ?? first;

  test("keeps its sessions, but gets no new clients from a route that is based on a report from before the server went down", () => {
    const { state } = READ_WRITE.accept(down, { ...dated, heardMsAgo: 600 }, 1_000);
    expect(READ_WRITE.dialable(state, 1_000)).toEqual([]);
    expect(READ_WRITE.covers(state, { epoch: 1, target }, 1_000)).toBe(true);
  });

  test.each([
    ["its agent has reported since", { ...dated, heardMsAgo: 400 }],
    ["it is made writable again in a new epoch", { ...dated, epoch: 2, heardMsAgo: 600 }],
  ])("gets new clients again when %s", (_, next) => {
    const { state, change } = READ_WRITE.accept(down, next, 1_000);
    expect([change, READ_WRITE.dialable(state, 1_000).length]).toEqual(["changed", 1]);
  });

  test("does not make the connector treat the primary of a later epoch as down", () => {
    const { state } = READ_WRITE.accept(first, { ...dated, epoch: 2 }, 100);
    expect(READ_WRITE.foundDown?.(state, { epoch: 1, target }, 500)).toBe(state);
  });
});
