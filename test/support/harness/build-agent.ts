/**
 * Rebuilds the agent. Otherwise, after a change to its sources, the agent would run from the sources and not from the
 * build, as an installed one does.
 */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";

export function buildAgent(): void {
  const build = fileURLToPath(new URL("../../../scripts/build/agent.mjs", import.meta.url));
  const { status } = spawnSync(process.execPath, [build], { stdio: "inherit" });
  if (status !== 0) throw new Error("the agent could not be built");
}
