/**
 * The disk of a primary hangs while its server answers every question: another member takes over.
 * Spec: FENCE-2
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { moveToDisk, run } from "../../support/servers/disks.ts";
import { clientAt } from "../workloads/cluster.ts";

const STEP_MS = 30_000;

// A disk hangs by the kernel's own command on a file system of its own, which takes root and a loop device.
describe.runIf(process.getuid?.() === 0).each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  let stage: Stage;
  let cluster: RealCluster;
  let disk = "";

  const write = (n: number) =>
    withClient(database, { port: cluster.connectorPort, deadlineMs: STEP_MS }, (client) =>
      client.query(`insert into kept values (${n})`),
    );

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await stage.cluster({
      startServers: async (members, pristine) => {
        disk = members[0]?.dataDirectory ?? "";
        moveToDisk(disk, { mib: 400 });
        await startReadOnly(members, pristine);
      },
    });
    await cluster.untilOnline();
    await withClient(database, { port: cluster.connectorPort, deadlineMs: STEP_MS }, (client) =>
      client.query("create table kept (n int primary key)"),
    );
  });

  afterAll(async () => {
    // There is no cluster if its start has failed. The server must have ended before its directory changes under it.
    for (const host of cluster?.hosts.values() ?? []) await host.endAgent();
    await cluster?.host(FIRST_PRIMARY).kill();
    if (disk !== "") run("umount", "--lazy", disk);
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("if the primary's disk hangs, another member takes over, and the old primary can be recovered once the disk responds", async () => {
    await write(1);
    const { primary: before, epoch } = await cluster.untilOnline();
    expect(before).toBe(FIRST_PRIMARY);
    // A reader that keeps a processor busy is no progress of a commit.
    if (database !== POSTGRES) {
      const reader = await clientAt(database, cluster.connectorPort);
      void reader.query("select benchmark(1e10, md5(rand()))").catch(() => {});
    }
    run("fsfreeze", "-f", disk);
    // Nobody learns of a disk that nobody writes to.
    const hanging = write(2).catch(() => {});
    try {
      const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
      expect(["db2", "db3"]).toContain(primary);
      await write(3);
      const { events } = await cluster.client.events(DATASERVICE, 0);
      const told = (wanted: string) => events.find(({ kind, data }) => kind === wanted && data["epoch"] === epoch);
      expect(told("primary-fencing")?.data).toMatchObject({ member: FIRST_PRIMARY, cause: "commit-stalled" });
      // A process that waits for the disk survives SIGKILL, so its agent cannot vouch that the server is gone.
      expect(told("reign-ended")?.data["proof"]).toBe("expired");
    } finally {
      run("fsfreeze", "-u", disk);
    }
    await hanging;
    await cluster.untilOnline(() => [FIRST_PRIMARY]);
    expect(await cluster.rex(["datasource", FIRST_PRIMARY, "recover"])).toMatchObject({ status: 0 });
    await cluster.untilOnline();
  });
});
