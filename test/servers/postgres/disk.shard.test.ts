/**
 * A primary that answers every question while its disk hangs or is full, and one that says nothing at all.
 * Spec: FENCE-2
 */
import { renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { serverProcesses, signal } from "../../../agent/os/processes.ts";
import { run } from "../../support/servers/disks.ts";
import { connect, mustSucceed, query, setOptions, STEP_MS, untilSeen, type Node } from "./members.ts";
import { server } from "../../support/servers/servers.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";

/** Longer than any one look takes. */
const STALL_MS = 2_500;
const DISK_MIB = 256;

let stage: TestEngines;
let node: Node;

async function begin(prepare: (node: Node) => void = () => {}): Promise<void> {
  stage = await createEngines(POSTGRES, { count: 1, binDirectory: server.binDirectory });
  [node] = stage.nodes as [Node];
  prepare(node);
  await mustSucceed(node.engine.start(STEP_MS));
  await mustSucceed(node.engine.promote(2, STEP_MS));
  // The engine that has promoted would write a checkpoint in the middle of a test.
  await setOptions(stage, { probeTimeoutMs: STALL_MS / 2 });
  await query(node.member, "CREATE TABLE kept (id int)");
}

const untilStalled = () =>
  untilSeen(node.engine, "a commit that waits", ({ health }) => (health.commitWaitMs ?? 0) > STALL_MS);
const untilWell = () =>
  untilSeen(node.engine, "no commit that waits", ({ report, health }) => {
    return report.state === "running" && health.commitWaitMs === null;
  });

describe("the agent's watch for stalled commits", () => {
  beforeAll(() => begin());
  afterAll(() => stage.close());

  test("reports an unresponsive server as stalling its commits for as long as it hangs", async () => {
    await untilWell();
    const pids = serverProcesses(node.member.dataDirectory);
    for (const pid of pids) signal(pid, "SIGSTOP");
    const seen = await untilStalled();
    for (const pid of pids) signal(pid, "SIGCONT");
    expect(seen.report).toEqual({ state: "unresponsive" });
    await untilWell();
  });

  test("writes no WAL on an idle server", async () => {
    await query(node.member, "CHECKPOINT");
    await untilWell();
    const [before] = await query(node.member, "SELECT pg_current_wal_insert_lsn()::text AS lsn");
    const endMs = performance.now() + STALL_MS;
    while (performance.now() < endMs) await node.engine.observe();
    expect(await query(node.member, "SELECT pg_current_wal_insert_lsn()::text AS lsn")).toEqual([before]);
  });
});

// A disk hangs by the kernel's own command on a file system of its own, which takes root and a loop device.
describe.runIf(process.getuid?.() === 0)("a faulty disk", () => {
  let disk: string;

  beforeAll(() =>
    begin(({ member }) => {
      const [image, log] = [join(member.dataDirectory, "..", "disk.img"), join(member.dataDirectory, "pg_wal")];
      disk = join(member.dataDirectory, "..", "disk");
      run("truncate", "-s", `${DISK_MIB}M`, image);
      run("mkfs.ext4", "-q", image);
      run("mkdir", disk);
      run("mount", "-o", "loop", image, disk);
      run("cp", "-a", log, join(disk, "log"));
      renameSync(log, `${log}.before`);
      symlinkSync(join(disk, "log"), log);
    }),
  );

  afterAll(async () => {
    await mustSucceed(node.engine.fence({ fastMs: 500, killMs: 1_000, deadlineMs: STEP_MS }));
    run("umount", disk);
    await stage.close();
  });

  test("that hangs is detected by a commit that does not return, although the server answers queries", async () => {
    await untilWell();
    const client = await connect(node.member);
    run("fsfreeze", "-f", disk);
    let written: Promise<unknown>;
    try {
      written = client.query("INSERT INTO kept VALUES (1)");
      const seen = await untilSeen(node.engine, "an answer, and a commit that waits", ({ report, health }) => {
        return report.state !== "unresponsive" && (health.commitWaitMs ?? 0) > STALL_MS;
      });
      expect(seen.report).toEqual({ state: "running", inRecovery: false, writable: true });
    } finally {
      run("fsfreeze", "-u", disk);
    }
    await written;
    await untilWell();
    await client.end();
  });

  test("that is full is reported with its path", async () => {
    const filler = join(disk, "filler");
    run("fallocate", "-l", `${DISK_MIB - 100}M`, filler);
    const seen = await untilSeen(node.engine, "a full disk", ({ health }) => health.troubles.length > 0);
    expect(seen.health.troubles).toEqual([{ code: "disk-full", detail: expect.stringContaining(join(disk, "log")) }]);
    run("rm", filler);
    await untilSeen(node.engine, "room", ({ health }) => health.troubles.length === 0);
  });
});
