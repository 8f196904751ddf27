/** Three minutes of `npm run chaos`, on each shape. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { whyNoChaos } from "../../tools/chaos/dataservice.ts";
import { readHistory } from "../../tools/chaos/history.ts";
import { type Report, reportOf } from "../../tools/chaos/report.ts";

const TIMEOUT_MS = 1_800_000;

/** Expects that no check fails. The evidence stays if one does. */
async function runChaos(options: string[], signal: AbortSignal): Promise<Report> {
  const out = mkdtempSync("/var/tmp/interrex-chaos-");
  const words = ["scripts/run.mjs", "test/tools/chaos/main.ts", "--seed", "1", ...options, "--out", out, "--json"];
  const child = spawn(process.execPath, words, { cwd: ROOT, signal, stdio: ["ignore", "pipe", "inherit"] });
  const [printed, [status]] = await Promise.all([text(child.stdout), once(child, "exit")]);
  const report = reportOf(readHistory(`${out}/history.jsonl`));
  expect(report.violations).toEqual([]);
  expect([status, JSON.parse(printed)]).toEqual([0, report]);
  expect(report.faultsInjected).toBeGreaterThanOrEqual(1);
  expect(report.readsChecked).toBeGreaterThan(0);
  rmSync(out, { recursive: true });
  return report;
}

// Spec: G1, G2, L1
test.skipIf(whyNoChaos() !== null)(
  "three members lose no write in a chaos run, alert on the long outage, and need no operator",
  async ({ signal }) => {
    const episodes =
      "all-hosts,coordinator-then-primary,two-crashes,primary:mute,primary:switch,replica:full-disk,primary:delay";
    const report = await runChaos(["--members", "3", "--only", episodes], signal);
    expect(report.longestBeyondL1Ms).toBeGreaterThan(60_000);
    expect(report.alarmsRaised).toBeGreaterThan(0);
  },
  TIMEOUT_MS,
);

test.skipIf(whyNoChaos() !== null)(
  "under a series of faults, a pair loses no write, commits wait only briefly for the replica, and the status matches what clients see",
  async ({ signal }) => {
    const episodes = "replica:cut-replication,primary:power-off,crashes-in-turn,coordinator:evict";
    const report = await runChaos(["--only", episodes], signal);
    expect(report.longestOutageMs).toBeGreaterThan(10_000);
    for (const count of [report.headlines, report.forecasts, report.coordinatorRequests])
      expect(count).toBeGreaterThan(0);
  },
  TIMEOUT_MS,
);
