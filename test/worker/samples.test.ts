/** What the charts of the status page begin with. */
import { expect } from "vitest";
import type { Samples as Listed } from "#shared/protocol/api.ts";
import { Samples } from "../../worker/object/samples.ts";
import { it } from "./fixtures.ts";
import { ask, createService, refusedWith, round, send, status } from "./service.ts";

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
