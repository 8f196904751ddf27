/** The primary's agent loses its state directory, on a host without a lease firewall. Spec: ID-3 */
import { spawnSync } from "node:child_process";
import { rmSync } from "node:fs";
import { expect, onTestFinished } from "vitest";
import { SHORTER_TIMING } from "../../support/harness/cluster.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const OPTIONS = { count: 2, leaseFirewall: "off", create: { settings: SHORTER_TIMING } } as const;
const TABLE = `inet test_lost_state_${process.pid}`;

const nft = (input: string) => spawnSync("nft", ["-f", "-"], { input, encoding: "utf8" });
const hasNft = nft("list tables").status === 0;

async function restartWithoutState(host: RealHost): Promise<void> {
  await host.endAgent();
  rmSync(host.stateDirectory, { recursive: true });
  await host.startAgent();
}

function untilStopped(host: RealHost): Promise<boolean> {
  return until(
    `the end of ${host.name}'s server`,
    { deadlineMs: 60_000, everyMs: 100 },
    () => host.servers.length === 0,
  );
}

test("if the agent loses its state, the guardian stops the server when the lease expires", async ({ ownStage }) => {
  const cluster = await ownStage.cluster(OPTIONS);
  await cluster.untilOnline();
  const db1 = cluster.host("db1");
  await restartWithoutState(db1);
  expect(await cluster.untilPrimary({ afterEpoch: 1 })).toMatchObject({ primary: "db2" });
  expect(db1.servers).toEqual([]);
});

test(
  "if the old primary's guardian is dead and its agent has lost its state, that agent stops the server after the failover",
  { skip: !hasNft },
  async ({ ownStage }) => {
    const cluster = await ownStage.cluster(OPTIONS);
    await cluster.untilOnline();
    const db1 = cluster.host("db1");
    // A replica that reaches the old primary would stop the failover.
    onTestFinished(() => void nft(`delete table ${TABLE}`));
    const rule = `iif lo tcp dport ${cluster.servers[0]?.port} drop`;
    const cut = nft(`table ${TABLE} { chain input { type filter hook input priority 0; ${rule}; }; }`);
    expect(cut).toMatchObject({ status: 0, stderr: "" });
    db1.killAgents();
    await restartWithoutState(db1);
    expect(await cluster.untilPrimary({ afterEpoch: 1 })).toMatchObject({ primary: "db2" });
    await untilStopped(db1);
    nft(`delete table ${TABLE}`);
    expect(await cluster.rex(["datasource", "db1", "recover", "--force", "--yes"])).toMatchObject({ status: 0 });
    expect(await cluster.untilOnline()).toMatchObject({ primary: "db2" });
  },
);
