/** Servers whose Unix socket is open to every account, as Debian installs them. Spec: KERNEL-5 */
import { chmodSync } from "node:fs";
import { expect, test } from "vitest";
import { LeaseFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { readClocks } from "../../../agent/os/clocks.ts";
import { SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { runScenario } from "../../support/harness/scenarios/scenario.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const trial = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();

test.runIf(trial.ok).for(ALL_DATABASES)(
  "$title: a primary without agent and guardian answers no TCP client after its lease, although its socket is open",
  async (database) => {
    const stage = await stageForTest(database);
    const cluster = await stage.cluster({
      create: { settings: SHORTER_TIMING, durability: "async" },
      startServers: (members, pristine) => {
        for (const { socketDirectory } of members) chmodSync(socketDirectory, 0o755);
        return startReadOnly(members, pristine);
      },
    });
    await cluster.untilOnline();
    expect((await cluster.rex(["validate"])).stdout).toContain("only for TCP");
    const { figures, before, after } = await runScenario("kill-agents", cluster);
    expect(after.primary).not.toBe(before.primary);
    expect(figures.dualWriters).toBe(0);
    const former = cluster.host(before.primary ?? "");
    expect(former.servers).not.toEqual([]);

    await former.startAgent();
    expect(await cluster.rex(["datasource", former.name, "recover"])).toMatchObject({ status: 0 });
    await cluster.untilOnline();
  },
);
