/** Runs the agent's own checks on a configuration before it is written. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ConfigError } from "../config.ts";
import type { EngineCheck } from "../engine/engine.ts";
import { levelOf, foundBy } from "../engine/check-result.ts";
import { SetupError, type Task } from "./changes.ts";
import { renderConfig, type ConfigValues } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";

/** The names of checks that setup itself satisfies, when it is time. */
const OWN_BUSINESS = new Set(["no unit that starts it", "start by hand", "interrex.service"]);

/** Throws a SetupError if the agent would not even start. */
export async function tryOut(host: Host, values: ConfigValues, token: string): Promise<EngineCheck[]> {
  const directory = mkdtempSync(join(tmpdir(), "interrex-setup-"));
  const file = join(directory, "agent.toml");
  try {
    const tokenPath = join(directory, "token");
    writeFileSync(tokenPath, `${token}\n`, { mode: 0o600 });
    writeFileSync(file, renderConfig({ ...values, top: { ...values.top, token_file: tokenPath } }), { mode: 0o600 });
    return await host.check(file);
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    throw new SetupError(error.lines.map((line) => line.replaceAll(file, agentFile(host))));
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

export function tasksOf(checks: readonly EngineCheck[]): Task[] {
  return checks.filter((each) => levelOf(each) !== "ok" && !OWN_BUSINESS.has(each.name)).map(taskOf);
}

function taskOf(check: EngineCheck): Task {
  const { name, remedy } = check;
  return {
    why: `${name}: ${foundBy(check)}`,
    lines: remedy === undefined ? [] : [remedy],
    isAdvice: levelOf(check) === "warning",
  };
}
