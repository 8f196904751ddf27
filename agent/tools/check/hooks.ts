/** Checks the operator's hook without running it. No failover depends on it, so its faults are warnings. */
import { access, constants, realpath, stat } from "node:fs/promises";
import { dirname } from "node:path";
import type { AgentConfig } from "../../config/config.ts";
import { type Requirement, type CheckFinding, warning, passing } from "../../engine/requirements.ts";

const STICKY = 0o1000;

export const HOOK: Requirement<AgentConfig> = {
  code: "hook",
  line: "hooks.on_role_change",
  must: "the hook is an executable file that no other account can change",
  evaluate: ({ hooks }) => (hooks ? checkHook(hooks.on_role_change) : []),
};

export async function checkHook(program: string): Promise<CheckFinding> {
  const remedy = "name an executable file, without arguments";
  try {
    await access(program, constants.X_OK);
    if (!(await stat(program)).isFile()) return warning(`${program} is not a file`, remedy);
    const exposed = (await writableByOthers(program)) ?? (await writableByOthers(await realpath(program)));
    if (exposed === null) return passing(program);
    const found = `another account may change ${exposed}, and so run commands as the agent`;
    return warning(found, "keep the program where only the agent's account may write");
  } catch (error) {
    return warning(`${program} cannot be run (${(error as NodeJS.ErrnoException).code})`, remedy);
  }
}

/**
 * Returns the path, or its nearest parent directory, that another account may change. Returns null if there is none.
 */
async function writableByOthers(path: string): Promise<string | null> {
  const stats = await stat(path);
  const isShared = (stats.mode & 0o022) !== 0 && !(stats.isDirectory() && stats.mode & STICKY);
  if (isShared || ![0, process.getuid?.()].includes(stats.uid)) return path;
  return path === "/" ? null : writableByOthers(dirname(path));
}
