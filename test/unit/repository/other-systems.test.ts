/** What needs Linux says so elsewhere, before it installs or fetches anything. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { expect, test } from "vitest";

const AS_MAC = 'data:text/javascript,Object.defineProperty(process, "platform", { value: "darwin" })';

function onMac(script: string, event: string): { status: number | null; stderr: string } {
  const { status, stderr } = spawnSync(process.execPath, ["--import", AS_MAC, script], {
    cwd: join(import.meta.dirname, "../../.."),
    env: { ...process.env, npm_lifecycle_event: event },
    encoding: "utf8",
    timeout: 60_000,
  });
  return { status, stderr };
}

test.each([
  ["scripts/ensure-packages.mjs", "pretest", "`npm test`"],
  ["scripts/ensure-packages.mjs", "predemo", "The demo"],
  ["scripts/demo/run.mjs", "", "The demo"],
])("%s (%s) refuses to run on macOS", (script, event, what) => {
  const stderr = `${what} runs only on Linux; this is darwin: use a Linux machine, a container or WSL 2.\n`;
  expect(onMac(script, event)).toEqual({ status: 1, stderr });
});
