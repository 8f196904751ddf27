/** Three minutes of `npm run chaos`. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { whyNoChaos } from "../../tools/chaos/dataservice.ts";
import { readHistory } from "../../tools/chaos/history.ts";
import { reportOf } from "../../tools/chaos/report.ts";

const EPISODES =
  "all-hosts,coordinator-then-primary,two-crashes,primary:mute,primary:switch,replica:full-disk,primary:delay";

// Spec: G1, G2, L1
test.skipIf(whyNoChaos() !== null)(
  "three minutes of chaos lose no write, announce the long outage, and need nobody",
  async ({ signal }) => {
    const out = mkdtempSync("/var/tmp/interrex-chaos-");
    const words = [
      "scripts/run.mjs",
      "test/tools/chaos/main.ts",
      "--seed",
      "1",
      "--only",
      EPISODES,
      "--out",
      out,
      "--json",
    ];
    const child = spawn(process.execPath, words, { cwd: ROOT, signal, stdio: ["ignore", "pipe", "inherit"] });
    const [printed, [status]] = await Promise.all([text(child.stdout), once(child, "exit")]);
    const report = reportOf(readHistory(`${out}/history.jsonl`));
    expect(report.violations).toEqual([]);
    expect([status, JSON.parse(printed)]).toEqual([0, report]);
    expect(report.faultsInjected).toBeGreaterThanOrEqual(1);
    expect(report.longestBeyondL1Ms).toBeGreaterThan(60_000);
    expect(report.readsChecked).toBeGreaterThan(0);
    expect(report.alarmsRaised).toBeGreaterThan(0);
    rmSync(out, { recursive: true });
  },
  1_800_000,
);
