/** What the charts of the status page begin with. */
import { runInDurableObject } from "cloudflare:test";
import { expect } from "vitest";
import type { Samples as Listed } from "#shared/protocol/api.ts";
import { Samples } from "../../../worker/object/samples.ts";
import { it } from "./fixtures.ts";
import { ask, createService, refusedWith, round, send, status, stub } from "./service.ts";

const SAMPLES = "/v1/dataservices/alpha/samples";
const EVERY_MS = 10_000;
const samplesIn = (sql: SqlStorage): Samples => new Samples(sql, (write) => write());

it("a sample for the status page's charts is taken every ten seconds while agents poll", async ({ service }) => {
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

it("chart samples are kept if the coordinator's clock is set back a little, and are discarded if it is set back far", async () => {
  await createService();
  const seen = await status();
  await runInDurableObject(stub(), (_, { storage: { sql } }) => {
    const samples = samplesIn(sql);
    const taken = (...times: number[]): number[] => {
      for (const wallMs of times) samples.observe(wallMs, () => ({ ...seen, wallMs }));
      return samples.list(times.at(-1) ?? 0).map(({ wallMs }) => wallMs);
    };
    expect(taken(100_000, 110_000, 109_900, 119_000, 120_000)).toEqual([100_000, 110_000, 120_000]);
    expect(taken(50_000, 51_000, 60_000)).toEqual([50_000, 60_000]);
  });
});

it("samples for the status page's charts are stored once a minute, so a coordinator restart loses only the last minute of them", async () => {
  await createService();
  const seen = await status();
  await runInDurableObject(stub(), (_, { storage: { sql } }) => {
    let writes = 0;
    const before = new Samples(sql, (write) => {
      writes += 1;
      write();
    });
    for (let wallMs = 1_000; wallMs <= 200_000; wallMs += 1_000) before.observe(wallMs, () => ({ ...seen, wallMs }));
    expect([writes, before.list(200_000).length]).toEqual([3, 20]);
    const after = samplesIn(sql);
    after.observe(205_000, () => ({ ...seen, wallMs: 205_000 }));
    expect(after.list(205_000)).toMatchObject([...before.list(200_000).slice(0, 18), { wallMs: 205_000 }]);
    expect(samplesIn(sql).list(4_000_000)).toEqual([]);
  });
});

it("chart samples are deleted with their dataservice, and a new one of the same name has none", async ({ service }) => {
  await service.members.db1.speak(send);
  await ask("/v1/dataservices/alpha?confirm=alpha&force=true", { method: "DELETE" });
  await createService();
  expect(await (await ask(SAMPLES)).json()).toEqual({ samples: [] });
});

it("chart samples cannot be read with an agent's token", async ({ service }) => {
  await refusedWith(await ask(SAMPLES, { token: service.tokens["db1"] ?? "" }), "forbidden");
});

it("the charts' weekly history has one row per five minutes, with the worst lag in that time, and older rows are deleted", async ({
  service,
}) => {
  await round(service);
  const [seen, count] = [await status(), 8 * 8_640];
  const rows = await runInDurableObject(stub(), (_, { storage: { sql } }) => {
    const samples = samplesIn(sql);
    for (let index = 1; index <= count; index += 1) {
      const wallMs = Date.now() - (count - index) * EVERY_MS;
      for (const each of seen.datasources) each.latencyMs = index === count - 5 ? 9_000 : 10;
      samples.observe(wallMs, () => Object.assign(seen, { wallMs }));
    }
    return sql.exec("SELECT 1 FROM samples").toArray().length;
  });
  const week = (await (await ask(`${SAMPLES}?range=week`)).json<Listed>()).samples;
  expect([rows, week.length]).toEqual([2_016 + 1, 2_016]);
  expect(week.slice(-2).map(({ latencyMs }) => latencyMs["db2"])).toEqual([10, 9_000]);
});
