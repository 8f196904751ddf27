/** Every way into Interrex refuses a Node that is too old. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { expect, test } from "vitest";

const ROOT = join(import.meta.dirname, "../../..");
const OLDER = 'data:text/javascript,Object.defineProperty(process.versions, "node", { value: "26.10.0" })';

test.each(["cli/rex.mjs ls", "cli/rex.mjs agent --config agent.toml", "scripts/run.mjs packaging/deploy.ts --help"])(
  "`node %s` refuses to run on a Node with a known vulnerability, and names the version to install",
  (command) => {
    const words = ["--import", OLDER, ...command.split(" ")];
    const { status, stderr } = spawnSync(process.execPath, words, { cwd: ROOT, encoding: "utf8" });
    expect(stderr).toMatch(/^Interrex needs Node 26\.\d+\.\d+ or newer; this is Node 26\.10\.0\.\n.*packages/);
    expect(status).toBe(1);
  },
);
