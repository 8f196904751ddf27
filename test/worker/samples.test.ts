/** What the charts of the status page begin with. */
import { runInDurableObject } from "cloudflare:test";
import { expect } from "vitest";
import type { Samples as Listed } from "#shared/protocol/api.ts";
import { Samples, storeSample } from "../../worker/object/samples.ts";
import { it } from "./fixtures.ts";
import { ask, createService, refusedWith, round, send, status, stub } from "./service.ts";

const SAMPLES = "/v1/dataservices/alpha/samples";
const EVERY_MS = 10_000;

it("is measured every ten seconds while agents poll, and only then", async ({ service }) => {
  for (let count = 0; count < 20; count += 1) await round(service, { apartMs: 500 });
  const { samples } = await (await ask(SAMPLES)).json<Listed>();
  const times = samples.map(({ wallMs }) => wallMs);
  const apartMs = times.slice(1).map((time, index) => time - (times[index] ?? 0));
  expect(apartMs.length).toBeGreaterThanOrEqual(2);
  for (const ms of apartMs) expect(Math.floor(ms / EVERY_MS)).toBe(1);
  const last = samples.at(-1);
  expect(last).toMatchObject({ primary: "db1", logBytes: expect.any(Number) });
  expect(Object.keys(last?.latencyMs ?? {})).toEqual(["db2", "db3"]);
});

it("continues when the clock was set back a little, and begins again after more", async () => {
  await createService();
  const seen = await status();
  const samples = new Samples();
  const taken = (...times: number[]): number[] => {
    for (const wallMs of times) samples.observe(wallMs, () => ({ ...seen, wallMs }));
    return samples.list().map(({ wallMs }) => wallMs);
  };
  expect(taken(100_000, 110_000, 109_900, 119_000, 120_000)).toEqual([100_000, 110_000, 120_000]);
  expect(taken(50_000, 51_000, 60_000)).toEqual([50_000, 60_000]);
});

it("ends with its dataservice: another of the same name has none yet", async ({ service }) => {
  await service.members.db1.speak(send);
  await ask("/v1/dataservices/alpha?confirm=alpha&force=true", { method: "DELETE" });
  await createService();
  expect(await (await ask(SAMPLES)).json()).toEqual({ samples: [] });
});

it("is for those who may read", async ({ service }) => {
  await refusedWith(await ask(SAMPLES, { token: service.tokens["db1"] ?? "" }), "forbidden");
});

it("keeps the worst lag of each five minutes for a week, and no more rows than that", async ({ service }) => {
  await round(service);
  const [seen, samples, count] = [await status(), new Samples(), 8 * 8_640];
  const rows = await runInDurableObject(stub(), (_, { storage: { sql } }) => {
    for (let index = 1; index <= count; index += 1) {
      const wallMs = Date.now() - (count - index) * EVERY_MS;
      for (const each of seen.datasources) each.latencyMs = index === count - 5 ? 9_000 : 10;
      const due = samples.observe(wallMs, () => Object.assign(seen, { wallMs }));
      if (due) storeSample(sql, due);
    }
    return sql.exec("SELECT 1 FROM samples").toArray().length;
  });
  const week = (await (await ask(`${SAMPLES}?range=week`)).json<Listed>()).samples;
  expect([rows, week.length]).toEqual([2_016, 2_016]);
  expect(week.slice(-2).map(({ latencyMs }) => latencyMs["db2"])).toEqual([10, 9_000]);
});
