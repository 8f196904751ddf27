/**
 * The disks of a primary hang for longer than its lease and shorter than `stallMs`, as for the snapshot of a
 * virtual machine, or that of its agent is full: its server continues.
 * Spec: FENCE-2, ID-5
 */
import { closeSync, mkdirSync, openSync, rmSync, writeSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { STATE_DIRECTORY } from "../../support/harness/agent-config.ts";
import { FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { moveToDisk, run } from "../../support/servers/disks.ts";

const STEP_MS = 60_000;
const LEASE_MS = DEFAULT_SETTINGS.ttlMs;

// A disk hangs by the kernel's own command on a file system of its own, which takes root and a loop device.
describe.runIf(process.getuid?.() === 0).each([POSTGRES, MARIADB])("$title", (database) => {
  let stage: Stage;
  let cluster: RealCluster;
  let state = "";
  let disks: string[] = [];

  const write = (n: number) =>
    withClient(database, { port: cluster.connectorPort, deadlineMs: STEP_MS }, (client) =>
      client.query(`insert into kept values (${n})`),
    );

  /** Whoever ends a server ends all its processes. */
  const survivors = (servers: number[]) => {
    const now = cluster.host(FIRST_PRIMARY).servers;
    return servers.filter((pid) => now.includes(pid));
  };

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await stage.cluster({
      // Holds the state that the tests examine: the disk has hung for longer than a lease, and is not given up yet.
      create: { settings: { stallMs: STEP_MS } },
      startServers: async (members, pristine) => {
        const data = members[0]?.dataDirectory ?? "";
        state = join(dirname(dirname(data)), `${FIRST_PRIMARY}-agent`, STATE_DIRECTORY);
        mkdirSync(state, { recursive: true, mode: 0o700 });
        disks = [data, state];
        for (const disk of disks) moveToDisk(disk, { mib: 400 });
        await startReadOnly(members, pristine);
      },
    });
    await cluster.untilOnline();
    await withClient(database, { port: cluster.connectorPort, deadlineMs: STEP_MS }, (client) =>
      client.query("create table kept (n int primary key)"),
    );
  });

  afterAll(async () => {
    // There is no cluster if its start has failed. The processes must have ended before their directories change.
    for (const host of cluster?.hosts.values() ?? []) await host.endAgent();
    cluster?.host(FIRST_PRIMARY).killGuardian();
    await cluster?.host(FIRST_PRIMARY).kill();
    for (const disk of disks) run("umount", "--lazy", disk);
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("a disk freeze for a snapshot of the primary's machine causes neither a restart nor a failover", async () => {
    await write(1);
    const before = await cluster.untilOnline();
    const { servers } = cluster.host(FIRST_PRIMARY);
    for (const disk of disks) run("fsfreeze", "-f", disk);
    const written = write(2);
    try {
      await pause(LEASE_MS * 1.5);
      expect(survivors(servers)).not.toEqual([]);
    } finally {
      for (const disk of disks) run("fsfreeze", "-u", disk);
    }
    await written;
    expect(await cluster.untilOnline()).toMatchObject({ primary: FIRST_PRIMARY, epoch: before.epoch });
    expect(survivors(servers)).not.toEqual([]);
  });

  test("a full disk under the agent's state is reported, and the server survives a restart of the agent", async () => {
    const before = await cluster.untilOnline();
    const { servers } = cluster.host(FIRST_PRIMARY);
    const host = cluster.host(FIRST_PRIMARY);
    const filler = join(state, "filler");
    fill(filler);
    try {
      await until("a full disk", { deadlineMs: STEP_MS, everyMs: 100 }, async () => {
        const { stdout } = await cluster.rex(["ls", "--json"]);
        const isTold = stdout.includes("disk-full") && stdout.includes(state);
        return isTold || notYet(stdout);
      });
      for (let restarts = 0; restarts < 2; restarts += 1) {
        await host.endAgent();
        fill(filler);
        await host.startAgent();
        await pause(LEASE_MS * 1.5);
        expect(await host.agentFailure()).toBeNull();
        expect(survivors(servers)).not.toEqual([]);
      }
    } finally {
      rmSync(filler);
    }
    expect(await cluster.untilOnline()).toMatchObject({ primary: FIRST_PRIMARY, epoch: before.epoch });
  });
});

/** Takes up all that is left on the disk of a file. */
function fill(path: string): void {
  const file = openSync(path, "a");
  try {
    for (const bytes of [1_048_576, 4_096]) fillBy(file, Buffer.alloc(bytes));
  } finally {
    closeSync(file);
  }
}

function fillBy(file: number, bytes: Buffer): void {
  try {
    for (;;) writeSync(file, bytes);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOSPC") throw error;
  }
}
