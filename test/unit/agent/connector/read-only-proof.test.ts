import { describe, expect, test } from "vitest";
import { READ_ONLY, type ReadOnlyState } from "#shared/core/connector/read-only.ts";
import type { ReadOnlyRoute } from "#shared/core/connector/route-rules.ts";
import { readers, upstream } from "./peers.ts";
import { fc } from "../../../tools/fuzz/property.ts";

type Arrival = [ReadOnlyRoute, number];

function accept(...routes: Arrival[]): ReadOnlyState {
  return routes.reduce((state, [next, sentMs]) => READ_ONLY.accept(state, next, sentMs).state, READ_ONLY.initial);
}

const destination = { epoch: 4, target: upstream("db2", 2) };
const both = { db2: 2, db3: 3 };

// Spec: READ-1
describe("a connector's list of replicas for readers", () => {
  test("permits reads from each listed replica until the list expires, counted from when the list was requested", () => {
    const state = accept([readers(4, both, 500), 1_000]);
    expect(READ_ONLY.covers(state, destination, 1_499)).toBe(true);
    expect(READ_ONLY.covers(state, destination, 1_500)).toBe(false);
    expect(READ_ONLY.dialable(state, 1_499).map(({ target }) => target.member)).toEqual(["db2", "db3"]);
    expect(READ_ONLY.dialable(state, 1_500)).toEqual([]);
    expect(READ_ONLY.isSuperseded(state, destination)).toBe(false);
  });

  test("revokes the replicas that it omits, in the same epoch and in a higher one", () => {
    for (const epoch of [4, 5]) {
      const state = accept([readers(4, both), 0], [readers(epoch, { db3: 3 }), 10]);
      expect(READ_ONLY.isSuperseded(state, destination)).toBe(true);
      expect(READ_ONLY.covers(state, destination, 11)).toBe(false);
    }
  });

  test("revokes the old address of a replica that has moved", () => {
    const state = accept([readers(4, both), 0], [readers(4, { db2: 9 }), 10]);
    expect(READ_ONLY.isSuperseded(state, destination)).toBe(true);
  });

  test("that belongs to a higher epoch does not cut the sessions on replicas that are still listed", () => {
    const state = accept([readers(4, both), 0], [readers(5, { db2: 2 }), 10]);
    expect(READ_ONLY.isSuperseded(state, destination)).toBe(false);
    expect(READ_ONLY.covers(state, destination, 11)).toBe(true);
  });

  test("that belongs to a lower epoch is ignored, even if it was requested later than the current list", () => {
    const before = accept([readers(5, { db3: 3 }), 0]);
    expect(READ_ONLY.accept(before, readers(4, both), 10)).toEqual({ state: before, change: "ignored" });
  });

  test("that is older than the current list is ignored, even if it would stay valid for longer", () => {
    const before = accept([readers(4, { db3: 3 }, 100), 10]);
    expect(READ_ONLY.accept(before, readers(4, both), 5)).toEqual({ state: before, change: "ignored" });
  });

  test("with a time that is NaN is ignored", () => {
    expect(READ_ONLY.accept(READ_ONLY.initial, readers(1, both, Number.NaN), 0).change).toBe("ignored");
    expect(READ_ONLY.accept(READ_ONLY.initial, readers(1, both), Number.NaN).change).toBe("ignored");
  });

  test("counts as a change only if its replicas differ", () => {
    const before = accept([readers(4, both), 0]);
    expect(READ_ONLY.accept(before, readers(5, { db3: 3, db2: 2 }), 1).change).toBe("renewed");
    expect(READ_ONLY.accept(before, readers(4, { db2: 2 }), 1).change).toBe("changed");
    expect(READ_ONLY.accept(before, readers(4, { ...both, db4: 4 }), 1).change).toBe("changed");
  });
});

test("a connector permits reads only from replicas in the newest list of the highest epoch, in whatever order the lists arrive", async () => {
  const arrival = fc.record({
    epoch: fc.integer({ min: 1, max: 3 }),
    names: fc.subarray(["db2", "db3"] as const),
    validMs: fc.integer({ min: 0, max: 100 }),
    sentMs: fc.integer({ min: 0, max: 100 }),
  });
  const arrivals = fc.uniqueArray(arrival, { maxLength: 12, selector: ({ epoch, sentMs }) => `${epoch} ${sentMs}` });
  await fc.assert(
    fc.property(arrivals, fc.integer({ min: 0, max: 220 }), (heard, nowMs) => {
      const lists = heard.map(({ epoch, names, validMs, sentMs }): Arrival => {
        const ports = Object.fromEntries(names.map((name) => [name, both[name]]));
        return [readers(epoch, ports, validMs), sentMs];
      });
      const state = accept(...lists);
      const newest = heard.toSorted((a, b) => b.epoch - a.epoch || b.sentMs - a.sentMs)[0];
      for (const name of ["db2", "db3"] as const) {
        const at = { epoch: 1, target: upstream(name, both[name]) };
        const isNamed = newest?.names.includes(name) ?? false;
        expect(READ_ONLY.isSuperseded(state, at)).toBe(!isNamed);
        expect(READ_ONLY.covers(state, at, nowMs)).toBe(
          isNamed && newest !== undefined && nowMs < newest.sentMs + newest.validMs,
        );
      }
    }),
  );
});
