/** `rex agent --check` on the hosts of a living dataservice. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { runRex, type ProcessResult } from "../../support/harness/rex.ts";
import { test } from "../../support/servers/fixtures.ts";

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
});

function check(host: string, ...flags: string[]): Promise<ProcessResult> {
  return runRex(["agent", "--config", cluster.host(host).configPath, "--check", ...flags]);
}

test.each(["db1", "db2"])("--check on %s compares it with the other members, and finds nothing wrong", async (host) => {
  const { status, stdout } = await check(host);
  // What the account of the tests may not do aside.
  expect(stdout).not.toMatch(/^(?:FAIL|WARN) {2}(?!lease firewall|priority)/m);
  expect(status).toBe(0);
  const other = host === "db1" ? "db2" : "db1";
  expect(stdout).toContain(`ok    token: good for ${host} in `);
  expect(stdout).toMatch(new RegExp(`^ok    streaming from ${other}: `, "m"));
  expect(stdout).toMatch(new RegExp(`^ok    ${other} may stream from here: `, "m"));
  expect(stdout).toMatch(new RegExp(`^ok    clock against ${other}: `, "m"));
});

test("--check passes on a host without a server, and each check in its JSON has the keys code, name, ok and detail", async () => {
  const { status, stdout } = await check("app1", "--json");
  expect(status).toBe(0);
  const told = JSON.parse(stdout) as { ok: boolean; checks: Record<string, unknown>[] };
  expect(told.ok).toBe(true);
  expect(told.checks.length).toBeGreaterThan(3);
  for (const line of told.checks)
    expect(Object.keys(line)).toEqual(expect.arrayContaining(["code", "name", "ok", "detail"]));
});

test("the JSON of --check still lists a renamed check under its earlier name too", async () => {
  const { checks } = JSON.parse((await check("db1", "--json")).stdout) as { checks: { code: string; name: string }[] };
  const namesOf = (wanted: string) => checks.filter(({ code }) => code === wanted).map(({ name }) => name);
  expect(namesOf("fsync-off")).toEqual(["fsync", "fsync-off"]);
  expect(namesOf("recovery-target-set")).toEqual(["recovery target", "recovery-target-set"]);
});

// Spec: FOUND-5
test("--check fails with another host's token", async () => {
  const { plan } = cluster.host("app1");
  const path = join(plan.directory, "token");
  writeFileSync(path, cluster.host("db2").plan.token);
  try {
    const { status, stdout } = await check("app1");
    expect(status).toBe(1);
    expect(stdout).toMatch(/^FAIL  token: .*belongs to 'db2'\n {6}-> rex token create agent --host app1/);
  } finally {
    writeFileSync(path, plan.token);
  }
});
