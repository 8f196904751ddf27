/** What a dataservice uses of a Cloudflare account: the meter's count on workerd, and the console's forecast. */
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { type DailyUse, FREE_PLAN_LIMITS } from "#shared/domain/usage.ts";
import { zTolerance } from "#shared/protocol/tolerance.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { RealCoordinator } from "../../support/harness/coordinator.ts";
import { runRex } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { computeGbSeconds } from "../../tools/bench/meter/prices.ts";
import { Meter } from "../../tools/bench/meter/scenarios.ts";

const FREE_GB_SECONDS = 13_000;
/** A share of each limit. The count covers two minutes, so this allows for seven requests or written rows. */
const MAX_DEVIATION = 0.05;

async function rex({ url, adminToken }: RealCoordinator, ...args: string[]): Promise<string> {
  const environment = { REX_URL: url, REX_TOKEN: adminToken, REX_SERVICE: DATASERVICE };
  const { stdout } = await runRex(args, { environment });
  return stdout;
}

test(
  "four agents with the timing `economy` use at most three quarters of Cloudflare's free plan, as forecast",
  { timeout: 300_000 },
  async () => {
    const meter = new Meter({ checkout: join(import.meta.dirname, "../../.."), agents: 4, minutes: 2 });
    onTestFinished(() => meter.end());
    const { use, coordinator } = await meter.measure("rest", "economy");
    const { tolerance } = JSON.parse(await rex(coordinator, "--json", "settings")) as { tolerance: unknown };
    const { usage } = zTolerance.parse(tolerance);

    expect(usage?.plan).toBe("free");
    for (const key of Object.keys(FREE_PLAN_LIMITS) as (keyof DailyUse)[]) {
      expect.soft(use[key], key).toBeLessThanOrEqual(0.75 * FREE_PLAN_LIMITS[key]);
      const forecast = usage?.day[key] ?? 0;
      const deviation = Math.abs(use[key] - forecast) / FREE_PLAN_LIMITS[key];
      expect.soft(deviation, `${key}: ${use[key]}, forecast ${forecast}`).toBeLessThan(MAX_DEVIATION);
    }
    expect(computeGbSeconds(use)).toBeLessThanOrEqual(0.75 * FREE_GB_SECONDS);
    expect(await rex(coordinator, "settings")).toContain("The free plan is enough");
    expect(await rex(coordinator, "validate", "--cached")).toContain("The free plan is enough");
  },
);

test("a self-hosted coordinator says nothing of Cloudflare's plans", async () => {
  const directory = makeTempdir();
  onTestFinished(async () => void (await clearDirectory(directory, { files: [], segments: [] })));
  const coordinator = await RealCoordinator.start(join(directory, "coordinator"));
  onTestFinished(() => coordinator.end());
  await rex(coordinator, "create", DATASERVICE, "--members", "db1,db2", "--primary", "db1");

  for (const args of [["settings"], ["validate", "--cached"]]) {
    const output = await rex(coordinator, ...args);
    expect(output).toContain("The timing is default");
    expect(output).not.toContain("free plan");
  }
});
