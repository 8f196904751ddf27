/** Whose processes a server's are, and what is said where that cannot be told: real processes under a server's name. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { fenceServer } from "../../../../agent/engine/postgres/server/fence.ts";
import { Probe } from "../../../../agent/engine/postgres/probe/probe.ts";
import { CannotSeeProcesses, isAlive, isServerPid, serverProcesses } from "../../../../agent/os/processes.ts";
import {
  findRunningPostmaster,
  tryFindPostmaster,
  readLockFile,
} from "../../../../agent/engine/postgres/host/postmaster.ts";
import { killAll } from "../../../../agent/guardian/kill.ts";
import { notYet, until } from "../../../support/harness/until.ts";

const FENCE = { fastMs: 100, killMs: 200, deadlineMs: 20_000 };

let directory: string;
let dataDirectory: string;
let server: ChildProcess;
let pid: number;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "interrex-processes-"));
  dataDirectory = join(directory, "data");
  mkdirSync(dataDirectory);
  copyFileSync("/bin/sleep", join(directory, "postgres"));
  server = spawn(join(directory, "postgres"), ["60"], { cwd: dataDirectory, stdio: "ignore" });
  await once(server, "spawn");
  pid = server.pid ?? 0;
});

afterEach(async () => {
  if (server.exitCode === null && server.signalCode === null) {
    server.kill("SIGKILL");
    await once(server, "exit");
  }
  rmSync(directory, { recursive: true, force: true });
});

function lock(): void {
  writeFileSync(join(dataDirectory, "postmaster.pid"), `${pid}\n${dataDirectory}\n`);
}

/** A lock file that is there and cannot be read, by root neither. */
function spoilLock(): void {
  rmSync(join(dataDirectory, "postmaster.pid"), { force: true });
  mkdirSync(join(dataDirectory, "postmaster.pid"));
}

/** A data directory that leads nowhere: what its path stands for cannot be told. */
function spoilDirectory(): void {
  renameSync(dataDirectory, join(directory, "elsewhere"));
  symlinkSync(dataDirectory, dataDirectory);
}

/** A probe whose server nobody reaches. */
function probe(): Probe {
  const place = { host: directory, port: 5_432, user: "nobody", database: "none" };
  const target = { ...place, passwordFile: null, applicationName: "probe" };
  return new Probe({ dataDirectory, target, timeoutMs: 500, onLost: () => {} });
}

test("a missing lock file means no postmaster, but an unreadable one is an error", () => {
  expect(readLockFile(dataDirectory)).toBeNull();
  lock();
  expect(findRunningPostmaster(dataDirectory)?.pid).toBe(pid);
  spoilLock();
  expect(() => findRunningPostmaster(dataDirectory)).toThrow(/EISDIR/);
  expect(tryFindPostmaster(dataDirectory)).toBeNull();
});

// Spec: PROOF-2
test("a server whose lock file cannot be read is unresponsive, not stopped", async () => {
  spoilLock();
  const blind = probe();
  expect((await blind.observe()).report).toEqual({ state: "unresponsive" });
  blind.close();
});

test("a server's processes are still found after its data directory was deleted, and none are found for a directory that never existed", () => {
  expect(serverProcesses(dataDirectory)).toEqual([pid]);
  rmSync(dataDirectory, { recursive: true });
  expect(serverProcesses(dataDirectory)).toEqual([pid]);
  expect(serverProcesses(join(dataDirectory, "below"))).toEqual([]);
});

// Spec: PROOF-2
test("a fence fails if the data directory cannot be inspected", async () => {
  lock();
  spoilDirectory();
  expect(() => serverProcesses(dataDirectory)).toThrow(CannotSeeProcesses);
  expect(await fenceServer(dataDirectory, FENCE)).toMatchObject({ ok: false, code: "cannot-see-processes" });
  await expect(killAll(dataDirectory, () => true)).rejects.toThrow(/cannot be inspected \(ELOOP\)/);
  expect(isAlive(pid)).toBe(true);
});

test("a fence stops the server even if its lock file is unreadable", async () => {
  spoilLock();
  expect(await fenceServer(dataDirectory, FENCE)).toEqual({ ok: true });
  expect(isAlive(pid)).toBe(false);
});

test.each(["mariadbd", "mysqld"])(
  "the guardian kills a %s, which has one process and no lock file",
  async (program) => {
    copyFileSync("/bin/sleep", join(directory, program));
    const other = spawn(join(directory, program), ["60"], { cwd: dataDirectory, stdio: "ignore" });
    await once(other, "spawn");
    expect(serverProcesses(dataDirectory)).toContain(other.pid);
    expect(await killAll(dataDirectory, () => true)).toBe(2);
    expect(isAlive(other.pid ?? 0)).toBe(false);
  },
);

// Spec: PROOF-2
test.each([
  ["dd", false],
  ["mysqld", true],
])(
  "whether a killed %s process in the data directory counts as a server process while it is still exiting is %s",
  async (program, isServer) => {
    copyFileSync("/bin/dd", join(directory, program));
    const verdicts = await until(
      "a look at it while it frees its memory",
      { deadlineMs: 20_000, everyMs: 0 },
      async () => {
        const child = spawn(join(directory, program), ["if=/dev/zero", "bs=256M"], { cwd: dataDirectory });
        await once(child.stdout, "readable");
        const [id, seen] = [child.pid ?? 0, new Set<boolean>()];
        child.kill("SIGKILL");
        while (isAlive(id)) {
          if (existsSync(`/proc/${id}/exe`)) continue;
          const verdict = isServerPid(id, dataDirectory);
          if (existsSync(`/proc/${id}/cwd`)) seen.add(verdict);
        }
        await once(child, "exit");
        return seen.size > 0 ? [...seen] : notYet("it has exited unseen");
      },
    );
    expect(verdicts).toEqual([isServer]);
  },
);
