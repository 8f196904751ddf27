/** A stop lasts while the process works on its files, and a fence does not. A shell under a server's name shows both. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { type FenceLimits, fenceProcess } from "../../../../../agent/engine/binlog/server/stop.ts";

const directory = mkdtempSync(join(tmpdir(), "interrex-stop-"));
const program = join(directory, "mariadbd");
copyFileSync("/bin/sh", program);
afterAll(() => rmSync(directory, { recursive: true }));

const LIMITS = { fastMs: 5_000, deadlineMs: 30_000 };
/** Takes ten seconds at least. What a child has read counts for its parent. */
const WORK = "for step in $(seq 50); do head -c 200000 /dev/zero > /dev/null; sleep 0.2; done";

/** Returns the outcome, and the signal that has ended the process. */
async function stop(atTerm: string, limits: FenceLimits): Promise<unknown> {
  const cwd = mkdtempSync(join(directory, "data-"));
  // Until its exec, a child has the server's name too, and may get a SIGTERM of its own.
  const script = `trap 'trap "" TERM; ${atTerm}; exit 0' TERM; echo ready; while :; do sleep 0.1; done`;
  const child = spawn(program, ["-c", script], { cwd, stdio: ["ignore", "pipe", "ignore"] });
  await once(child.stdout, "data");
  const ended = once(child, "exit");
  const outcome = await fenceProcess(cwd, limits);
  return { ...outcome, signal: (await ended)[1] as unknown };
}

// Spec: RESTART-1, FENCE-1
test("a slowly stopping server is killed at the time limit, except that an ordinary stop, unlike a fence, waits while it makes progress", async () => {
  const patient = { ...LIMITS, onProgress: () => {} };
  expect(await Promise.all([stop(WORK, patient), stop("sleep 15", patient), stop(WORK, LIMITS)])).toEqual([
    { ok: true, signal: null },
    { ok: true, signal: "SIGKILL" },
    { ok: true, signal: "SIGKILL" },
  ]);
}, 120_000);
