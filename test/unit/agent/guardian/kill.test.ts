/** How the guardian ends a server: real processes that it must take for one's. Spec: GUARD-1 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { isAlive } from "../../../../agent/os/processes.ts";
import { findRunningPostmaster } from "../../../../agent/engine/postgres/host/postmaster.ts";
import { killAll } from "../../../../agent/guardian/kill.ts";

let directory: string;
let dataDirectory: string;
const started: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-kill-"));
  dataDirectory = join(directory, "data");
  mkdirSync(dataDirectory);
  copyFileSync("/bin/sleep", join(directory, "postgres"));
});

afterEach(async () => {
  for (const child of started.splice(0)) {
    if (child.exitCode !== null || child.signalCode !== null) continue;
    child.kill("SIGKILL");
    await once(child, "exit");
  }
  rmSync(directory, { recursive: true, force: true });
});

/** A process of the server; it can be seen as soon as this returns. */
function start(): number {
  const child = spawn(join(directory, "postgres"), ["60"], { cwd: dataDirectory, stdio: "ignore" });
  started.push(child);
  if (child.pid === undefined) throw new Error("it was not started");
  return child.pid;
}

function isMaster(pid: number): void {
  writeFileSync(join(dataDirectory, "postmaster.pid"), `${pid}\n${dataDirectory}\n`);
  expect(findRunningPostmaster(dataDirectory)?.pid).toBe(pid);
}

const living = (pids: number[]): number[] => pids.filter((pid) => isAlive(pid));
const always = (): boolean => true;

test("the guardian kills the server's whole process tree, including the postmaster's children", async () => {
  const pids = [start(), start(), start()];
  isMaster(pids[1] ?? 0);
  expect(await killAll(dataDirectory, always)).toBe(3);
  expect(living(pids)).toEqual([]);
});

test("the orphans of a dead postmaster are killed, because they could still acknowledge commits", async () => {
  const pids = [start(), start()];
  expect(await killAll(dataDirectory, always)).toBe(2);
  expect(living(pids)).toEqual([]);
});

// Spec: GUARD-3
test("the guardian does not kill a server that has another data directory", async () => {
  const other = join(directory, "other");
  mkdirSync(other);
  const child = spawn(join(directory, "postgres"), ["60"], { cwd: other, stdio: "ignore" });
  started.push(child);
  const pid = start();
  expect(await killAll(dataDirectory, always)).toBe(1);
  expect(living([pid])).toEqual([]);
  expect(isAlive(child.pid ?? 0)).toBe(true);
});

// Spec: GUARD-3
test("the guardian kills nothing if the kill is cancelled after it has listed the server's processes", async () => {
  const pids = [start(), start()];
  expect(await killAll(dataDirectory, () => false)).toBeNull();
  expect(living(pids)).toEqual(pids);
});

test("the guardian looks for server processes again after finding none, because a child may have been forked meanwhile", async () => {
  const first = start();
  const born: number[] = [];
  const mayGoOn = (): boolean => {
    if (!isAlive(first) && born.length === 0) born.push(start());
    return true;
  };
  expect(await killAll(dataDirectory, mayGoOn)).toBe(2);
  expect(born).toHaveLength(1);
  expect(living([first, ...born])).toEqual([]);
});
