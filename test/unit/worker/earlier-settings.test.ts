/** A script that creates a dataservice and changes its settings runs as with version 0.4.0. Spec: SETTING-1 */
import { expect, test } from "vitest";
import { settingsAfter } from "#shared/core/cluster/requests/settings.ts";
import { computeTimingChange } from "#shared/domain/timing.ts";
import { zCreate } from "#shared/protocol/api.ts";
import {
  refuseCreation,
  refuseSettingsChange,
  buildInitialSettings,
  withRoomForMargin,
} from "../../../worker/object/creation.ts";
import { fc } from "../../tools/fuzz/property.ts";
import { CREATE } from "./service.ts";

// The defaults, timings and rules of version 0.4.0. They never change.
const TIMING = {
  ttlMs: 5_000,
  marginMs: 500,
  pollMs: 1_000,
  pollTimeoutMs: 500,
  silentMs: 10_000,
  suspicionMs: 2_000,
  collectMs: 300,
};
const DEFAULTS = { ...TIMING, pollInOperationMs: 20, failoverMs: 30_000, promoteMs: 10_000, takeoverMs: 10_000 };
const TIMINGS = {
  fast: { ...TIMING, ttlMs: 1_800, marginMs: 250, pollMs: 200, pollTimeoutMs: 400, suspicionMs: 1_200 },
  default: TIMING,
  distant: {
    ...TIMING,
    ttlMs: 10_000,
    marginMs: 1_000,
    pollTimeoutMs: 1_000,
    silentMs: 20_000,
    suspicionMs: 4_000,
    collectMs: 1_000,
  },
};
const LEAST = {
  ttlMs: 1_000,
  marginMs: 50,
  pollMs: 0,
  pollTimeoutMs: 50,
  silentMs: 1_000,
  suspicionMs: 500,
  collectMs: 50,
  pollInOperationMs: 10,
  failoverMs: 1_000,
  promoteMs: 1_000,
  takeoverMs: 3_000,
};
type Old = typeof DEFAULTS;

function isValid(s: Old): boolean {
  const hasRoom = s.ttlMs / 3 + s.pollMs + 2 * s.pollTimeoutMs < s.ttlMs;
  return hasRoom && s.pollMs >= s.pollInOperationMs && s.ttlMs + 60_000 + s.marginMs <= 3_600_000;
}

function faultyKeys(s: Old): string[] {
  const isFaulty = {
    pollMs: s.pollMs < s.pollInOperationMs,
    ttlMs: s.ttlMs < 1_800 || !isValid({ ...s, pollInOperationMs: 0 }),
    silentMs: s.silentMs < 2 * (s.pollMs + s.pollTimeoutMs),
    suspicionMs: s.suspicionMs < s.pollMs + 2 * s.pollTimeoutMs,
    failoverMs: s.failoverMs <= s.collectMs + s.pollMs + s.pollTimeoutMs,
  };
  return Object.entries(isFaulty).flatMap(([key, is]) => (is ? [key] : []));
}

const VALUES = [0, 200, 500, 1_000, 1_500, 2_000, 5_000, 12_000, 15_000, 18_000, 30_000, 60_000, 3_529_000, 3_535_000];
const anyChange = fc
  .array(fc.tuple(fc.constantFrom(...Object.entries(LEAST)), fc.constantFrom(...VALUES)), { maxLength: 4 })
  .map((pairs): Partial<Old> => Object.fromEntries(pairs.map(([[key, least], ms]) => [key, Math.max(least, ms)])));
const anySet = fc.oneof({ arbitrary: anyChange, weight: 4 }, fc.constantFrom("fast", "default", "distant"));

test("every `create` and `set` that version 0.4.0 accepts is accepted", async () => {
  const property = fc.property(anyChange, fc.array(anySet), (given, sets) => {
    let old = { ...DEFAULTS, ...given };
    fc.pre(isValid(old));
    const create = zCreate.parse({ ...CREATE, settings: given });
    expect(refuseCreation(create)).toBeNull();
    let settings = buildInitialSettings(create);
    for (const set of sets) {
      const [was, is] = typeof set === "string" ? [TIMINGS[set], computeTimingChange(set, settings)] : [set, set];
      const [before, after] = [faultyKeys(old), { ...old, ...was }];
      if (faultyKeys(after).some((key) => key in was || !before.includes(key))) continue;
      const change = withRoomForMargin(settings, is);
      expect(refuseSettingsChange({ settings }, change)).toBeNull();
      [old, settings] = [after, settingsAfter(settings, change)];
    }
  });
  await fc.assert(property, {
    seed: 1,
    numRuns: 2_000,
    examples: [
      [{ marginMs: 3_535_000 }, []],
      [{}, ["distant", { marginMs: 3_529_000 }]],
      [{ pollMs: 1_500 }, [{ pollMs: 15_000, ttlMs: 60_000, silentMs: 60_000 }]],
    ],
  });
});
