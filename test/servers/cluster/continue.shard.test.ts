/** The coordinator and a replica are both gone, and an operator has the primary continue. Spec: ALONE-9 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { byServer, dualWrites, lostNumbers } from "../../support/harness/figures.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 100 };

test.for([POSTGRES, MARIADB, MYSQL])(
  "without the coordinator, an operator makes a stopped $title primary writable, and the returning coordinator accepts that",
  { timeout: 400_000 },
  async (database) => {
    const stage = await stageForTest(database);
    const cluster = await stage.cluster({ create: { durability: "sync" } });
    await cluster.untilOnline();
    const { primary, epoch } = await cluster.untilSettled();
    const [gone = "", left = ""] = cluster.servers.map(({ member }) => member).filter((member) => member !== primary);
    const host = cluster.host(primary ?? "");
    const clients = new WritingClients({
      connectorPort: cluster.connectorPort,
      holdTimeoutMs: HOLD_TIMEOUT_MS,
      database,
      everyMs: 100,
    });
    onTestFinished(() => clients.abandon());
    await clients.start();
    const untilWritten = (afterMs = 0) => {
      const sinceMs = performance.now() + afterMs;
      return until("a write is acknowledged", POLL_LIMITS, () =>
        clients.kept.acks.some(({ sentAtMs }) => sentAtMs > sinceMs),
      );
    };
    const order = (at: string, ...words: string[]) =>
      cluster.rex(["agent", "continue", "--config", cluster.host(at).configPath, ...words]);
    await untilWritten();
    expect((await order(host.name, "--without", gone)).stderr).toContain("coordinator-answers");

    await cluster.host(gone).crash();
    await cluster.coordinator.kill();
    const log = await until("the primary's server is read-only", POLL_LIMITS, () => {
      const text = readFileSync(join(host.plan.directory, "agent.log"), "utf8");
      return /"released".*"task":"start".*"task":"sync"/s.test(text) ? text : null;
    });
    expect(log).toMatch(new RegExp(`${gone}\\b.* not promised.*rex agent continue`));
    expect((await cluster.rex(["ls"])).stderr).toContain("rex agent status");
    expect((await order(left, "--without", gone)).stderr).toContain("not-the-primary");
    expect((await order(host.name)).stderr).toContain(`--without ${gone}`);
    expect(await order(host.name, "--without", gone)).toMatchObject({
      stderr: "",
      stdout: expect.stringContaining(`the primary again, in epoch ${epoch + 1}`),
    });
    await untilWritten();

    const errors = clients.kept.errors.length;
    await host.endAgent();
    await host.startAgent();
    await untilWritten(15_000);
    await cluster.coordinator.start();
    await cluster.host(gone).start();
    await until("the coordinator knows the epoch", POLL_LIMITS, async () => (await cluster.status()).epoch > epoch);
    expect(await cluster.untilOnline()).toMatchObject({ primary, epoch: epoch + 1 });
    await cluster.untilSettled();
    expect(clients.kept.errors).toHaveLength(errors);

    await host.kill();
    await cluster.untilPrimary({ afterEpoch: epoch + 1 });
    await untilWritten();
    const acks = [...clients.kept.acks, ...clients.perWrite.acks];
    expect(lostNumbers(acks, await clients.present())).toEqual([]);
    expect(dualWrites(byServer(acks))).toEqual([]);
  },
);
