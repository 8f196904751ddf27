// The demo's entry. It sees to the packages and the bundles, and starts the demo.
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { requireLinux } from "../linux.mjs";

const BUILD_TIMEOUT_MS = 120_000;
const root = fileURLToPath(new URL("../..", import.meta.url));

function refuse(message) {
  process.stderr.write(`${message}\n`);
  process.exit(1);
}

requireLinux("The demo");
await import("../ensure-packages.mjs");
for (const [what, script] of [
  ["coordinator", "scripts/build/worker.mjs"],
  ["agent", "scripts/build/agent.mjs"],
]) {
  const options = { cwd: root, stdio: ["ignore", 2, 2], timeout: BUILD_TIMEOUT_MS };
  const build = spawnSync(process.execPath, [script], options);
  if (build.status !== 0) refuse(`The ${what} could not be built: see above.`);
}
await import("./main.ts");
