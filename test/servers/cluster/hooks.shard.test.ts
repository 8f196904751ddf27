/** Hooks that hang on every member of a real dataservice. Spec: ROLE-1 */
import { appendFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { listProcessesInDirectory } from "../../support/harness/tempdir.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const WAIT = { timeout: 60_000, interval: 200 };
const SCRIPT = `#!/bin/sh
cd "$(dirname "$0")"
echo $INTERREX_ROLE >> roles
while [ -e hang ]; do sleep 0.5; done
[ $INTERREX_ROLE != primary ]
`;

test("hanging hooks delay neither a lease nor a failover, are killed with their agent, and are reported as a problem", async () => {
  const stage = await stageForTest(POSTGRES);
  const cluster = await stage.cluster();
  const members = ["db1", "db2", "db3"];
  const pathOf = (name: string, file = "") => join(cluster.host(name).plan.directory, "hook", file);
  const rolesOf = (name: string) => readFileSync(pathOf(name, "roles"), "utf8").trim().split("\n");
  await cluster.untilOnline();
  expect(await cluster.rex(["set", "policy", "maintenance"])).toMatchObject({ status: 0 });
  for (const name of members) {
    mkdirSync(pathOf(name));
    writeFileSync(pathOf(name, "run"), SCRIPT, { mode: 0o755 });
    writeFileSync(pathOf(name, "hang"), "");
    appendFileSync(cluster.host(name).configPath, '\n[hooks]\non_role_change = "hook/run"\ntimeout_ms = "1h"\n');
    await cluster.host(name).upgradeAgent();
  }
  const atStart = [["primary"], ["replica"], ["replica"]];
  await expect.poll(() => members.map(rolesOf), WAIT).toEqual(atStart);
  await cluster.rex(["set", "policy", "automatic"]);
  await cluster.untilOnline();
  const { epoch } = await cluster.status();
  // Only renewals carry the primary through this.
  await pause(DEFAULT_SETTINGS.ttlMs + 1_000);

  const { figures, after } = await runScenario("kill-primary", cluster);
  expect(after.epoch).toBe(epoch + 1);
  expect(figures).toMatchObject({ dualWriters: 0, clientErrors: 0 });
  expect(members.map(rolesOf)).toEqual(atStart);

  const [successor, other] = after.primary === "db2" ? (["db2", "db3"] as const) : (["db3", "db2"] as const);
  for (const name of ["db1", successor]) rmSync(pathOf(name, "hang"));
  await expect.poll(() => rolesOf("db1"), WAIT).toEqual(["primary", "none"]);
  await expect.poll(() => rolesOf(successor), WAIT).toEqual(["replica", "primary"]);
  const failures = async () => (await cluster.status()).problems?.filter(({ code }) => code === "hook-failed");
  await expect
    .poll(failures, WAIT)
    .toMatchObject([{ detail: expect.stringContaining(`${successor} has failed: role primary: exit status 1`) }]);

  expect(listProcessesInDirectory(pathOf(other))).not.toEqual([]);
  cluster.host(other).killAgent();
  await expect.poll(() => listProcessesInDirectory(pathOf(other)), WAIT).toEqual([]);
});
