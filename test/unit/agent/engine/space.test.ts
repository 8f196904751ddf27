/** What the agent reports of real file systems, without asking a server. Only root may mount them. Spec: FENCE-10 */
import { mkdtempSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import { SpaceWatch } from "../../../../agent/engine/space.ts";
import { fillDisk, makeRoom, run } from "../../../support/servers/disks.ts";

describe.runIf(process.getuid?.() === 0)("a disk", () => {
  let disk: string;

  beforeEach(() => {
    disk = mkdtempSync(join(tmpdir(), "interrex-space-"));
    run("mount", "-t", "tmpfs", "-o", "size=40m,nr_inodes=16", "tmpfs", disk);
    vi.useFakeTimers({ toFake: ["performance"] });
  });

  afterEach(() => {
    vi.useRealTimers();
    run("umount", disk);
    rmSync(disk, { recursive: true });
  });

  test("that is full is reported as one problem, and the agent still reports 'was full' for a minute after space is freed", () => {
    const watch = new SpaceWatch(disk);
    const healthAfter = (ms: number) => {
      vi.advanceTimersByTime(ms);
      return watch.annotate(UNOBSERVED_SERVER, { essential: [disk], others: [disk] }).health;
    };
    expect(healthAfter(0)).toEqual(UNOBSERVED_SERVER.health);
    fillDisk(disk);
    expect(healthAfter(0).troubles).toEqual([{ code: "disk-full", detail: `${disk}: 0 of 40 MiB are free` }]);
    expect(healthAfter(5_000)).toMatchObject({ noSpaceMs: 5_000, wasDiskFull: true });
    makeRoom(disk);
    expect(healthAfter(60_000)).toEqual({ ...UNOBSERVED_SERVER.health, wasDiskFull: true });
    expect(healthAfter(10_000)).toEqual(UNOBSERVED_SERVER.health);
  });

  test("that is full is always reported, but is recorded as a possible cause of server failure only if the server uses that disk", () => {
    fillDisk(disk);
    const troubles = [{ code: "disk-full", detail: expect.stringContaining(disk) }];
    const ofState = new SpaceWatch(disk).annotate(UNOBSERVED_SERVER, { essential: [], others: [] });
    expect(ofState.health).toEqual({ ...UNOBSERVED_SERVER.health, troubles });
    const ofWal = new SpaceWatch(undefined).annotate(UNOBSERVED_SERVER, { essential: [], others: [disk] });
    expect(ofWal.health).toEqual({ ...UNOBSERVED_SERVER.health, troubles, wasDiskFull: true });
  });

  test("without a free inode is full", () => {
    for (let left = statfsSync(disk).ffree; left > 0; left -= 1) writeFileSync(join(disk, String(left)), "");
    const { health } = new SpaceWatch(undefined).annotate(UNOBSERVED_SERVER, { essential: [disk], others: [] });
    expect(health.troubles).toEqual([{ code: "disk-full", detail: `${disk}: no inode is free` }]);
  });
});
