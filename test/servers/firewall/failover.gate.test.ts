/**
 * Hosts on which nobody fences any more, and clients that go straight to their servers: the lease firewall alone keeps two
 * servers from acknowledging writes at one time.
 */
import { describe, expect } from "vitest";
import { LeaseFirewall, listFirewalls } from "../../../agent/member/firewall/lease-firewall.ts";
import { firewallTable } from "../../../agent/member/firewall/ruleset.ts";
import { readClocks } from "../../../agent/os/clocks.ts";
import { DATASERVICE, type RealCluster, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const DEADLINE_MS = 30_000;
const POLL_EVERY_MS = 50;

const trial = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();
const whyNot = trial.ok ? "" : ` (not here: ${trial.detail})`;

describe.skipIf(!trial.ok)(`with lease firewalls${whyNot}`, () => {
  function tableOf(host: RealHost): string {
    const { server } = host.plan;
    return firewallTable({ dataservice: DATASERVICE, host: host.name, port: server?.member.port ?? 0 });
  }

  /** Waits until the kernel has the firewalls of these hosts and no others. */
  async function untilFirewallsOf(cluster: RealCluster, names: readonly string[]): Promise<void> {
    const members = [...cluster.hosts.values()].filter(({ plan }) => plan.server !== null);
    await until(
      `firewalls of ${names.join(", ")} alone`,
      { deadlineMs: DEADLINE_MS, everyMs: POLL_EVERY_MS },
      async () => {
        const tables = await listFirewalls();
        const found = members.filter((host) => tables.includes(tableOf(host))).map(({ name }) => name);
        return found.join() === names.join() || notYet(`there are firewalls of ${found.join(", ")}`);
      },
    );
  }

  test("a server whose agent and guardian are killed cannot answer clients once its lease expires", async ({
    ownStage,
  }) => {
    const cluster = await ownStage.cluster({ create: { settings: SHORTER_TIMING }, leaseFirewall: "require" });
    const { figures, before, after } = await runScenario("kill-agents", cluster);
    expect(figures.dualWriters).toBe(0);
    const former = cluster.host(before.primary ?? "");
    expect(former.servers.length).toBeGreaterThan(0);
    const { member } = former.plan.server ?? {};
    expect(after.datasources.filter(({ state }) => state === "online")).toHaveLength(2);
    await untilFirewallsOf(cluster, [before.primary ?? "", after.primary ?? ""].toSorted());

    // Its agent, started again, ends what still runs there, and the port is open again.
    await former.startAgent();
    await untilFirewallsOf(cluster, [after.primary ?? ""]);
    expect((await cluster.rex(["datasource", member?.name ?? "", "recover"])).status).toBe(0);
    await cluster.untilOnline();
  });

  // Spec: COMMAND-2
  test("a primary keeps serving beyond its lease if its agent exits right after MAINTENANCE is set", async ({
    ownStage,
  }) => {
    const cluster = await ownStage.cluster({ create: { settings: SHORTER_TIMING }, leaseFirewall: "require" });
    const primary = cluster.host((await cluster.untilOnline()).primary ?? "");
    expect(await cluster.rex(["set", "policy", "maintenance"])).toMatchObject({
      stdout: "policy mode is now MAINTENANCE\n",
    });
    await primary.endAgent();
    await until("its agent's silence", { deadlineMs: DEADLINE_MS, everyMs: 250 }, async () =>
      (await cluster.status()).datasources.some(({ manager }) => manager.state !== "online"),
    );
    const again = await cluster.rex(["set", "policy", "maintenance"]);
    expect([again.status, again.stdout]).toEqual([0, expect.stringContaining(`NOT CONFIRMED BY ${primary.name}.`)]);
    const session = POSTGRES.open(cluster.connectorPort);
    await session.client.connect();
    await session.client.query("create table beyond_the_lease(n int)").finally(() => session.cut("done"));
  });

  test("a switch moves the firewall to the new primary", async ({ ownStage }) => {
    const cluster = await ownStage.cluster({ leaseFirewall: "require" });
    const { primary } = await cluster.untilOnline();
    await untilFirewallsOf(cluster, [primary ?? ""]);
    const target = ["db1", "db2", "db3"].find((name) => name !== primary) ?? "";
    expect((await cluster.rex(["switch", "to", target])).status).toBe(0);
    await cluster.untilOnline();
    await untilFirewallsOf(cluster, [target]);
  });
});
