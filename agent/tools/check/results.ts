/** The failures and warnings that a running agent reports about its host. */
import os from "node:os";
import { agentChecks } from "./check.ts";
import { ConfigError, readConfig, type AgentConfig } from "../../config/config.ts";
import { failing, toEngineCheck, warning, type EngineCheck } from "../../engine/requirements.ts";
import { CONFIGURATION, PRIORITY } from "./host.ts";
import type { CheckJobInput } from "../../member/jobs/check.ts";
import { MAX_CHECK } from "#shared/domain/wire/limits.ts";
import type { CheckResult } from "#shared/domain/messages.ts";

const RESTART = "systemctl restart interrex-agent";

/**
 * Checks this host, and returns its failures and then its warnings, as many as fit in a report. The priority check is
 * dropped if the agent has its high priority (`isAhead`), because this process does not inherit it. Spec: VALIDATE-2
 */
export async function checkResults({ config, configPath, isAhead }: CheckJobInput): Promise<CheckResult[]> {
  const checks = await checkRunningAndWritten(config, configPath);
  const results = checks
    .filter(({ code }) => code !== PRIORITY.code || !isAhead)
    .flatMap((check) => toCheckResult(check));
  const reported = results.toSorted((a, b) => a.level.localeCompare(b.level)).slice(0, MAX_CHECK.results);
  while (JSON.stringify(reported).length > MAX_CHECK.json) reported.pop();
  return reported;
}

/**
 * Checks both the configuration file, which takes effect at the agent's next start, and the configuration that the
 * running agent read at its last start. Spec: VALIDATE-2
 */
async function checkRunningAndWritten(running: AgentConfig, path: string): Promise<EngineCheck[]> {
  let written: AgentConfig;
  try {
    written = readConfig(path);
  } catch (error) {
    return [...configErrorToChecks(error), ...(await runChecks(running))];
  }
  if (serializeForComparison(written) === serializeForComparison(running)) return runChecks(written);
  const [next, now] = await Promise.all([runChecks(written), runChecks(running)]);
  const fixed = now.filter(
    (old) => !old.ok && !next.some(({ code, subject, ok }) => !ok && code === old.code && subject === old.subject),
  );
  const found = `${path} or the token has changed since the agent started`;
  if (fixed.length === 0) return [...next, toEngineCheck(CONFIGURATION, warning(found, RESTART))];
  const still = `${found}, and the configuration in use fails (${fixed.map(({ name }) => name).join(", ")})`;
  return [...next, toEngineCheck(CONFIGURATION, failing(still, RESTART))];
}

/**
 * Serializes a configuration for comparison, without the fields whose change needs no restart: the warnings about the
 * file, and what a rotation of the token or CA changes.
 */
function serializeForComparison(config: AgentConfig): string {
  return JSON.stringify({ ...config, warnings: [], token: "", ca: "", rotated: null });
}

async function runChecks(config: AgentConfig): Promise<EngineCheck[]> {
  const checks = await agentChecks(config).catch(configErrorToChecks);
  const [load = 0] = os.loadavg();
  return load > os.availableParallelism() ? checks.map(downgradeTimeout) : checks;
}

/**
 * Downgrades a check that failed by a timeout to a warning. On an overloaded host, a timeout does not show that
 * anything is misconfigured. The agent's own probes and polls detect what really hangs. Spec: VALIDATE-2
 */
function downgradeTimeout(check: EngineCheck): EngineCheck {
  if (!check.hasTimedOut) return check;
  const found = `could not be checked, because this host is overloaded: ${check.found}`;
  return { ...check, ok: true, level: "warning", found, remedy: undefined };
}

function configErrorToChecks(error: unknown): EngineCheck[] {
  if (!(error instanceof ConfigError)) throw error;
  return error.lines.map((line) => toEngineCheck(CONFIGURATION, failing(`the agent would not start again: ${line}`)));
}

function toCheckResult(check: EngineCheck): CheckResult[] {
  const { code, sameAs, level, remedy = "" } = check;
  if (level === "ok") return [];
  const [name, subject] = [check.name.slice(0, MAX_CHECK.name), check.subject?.slice(0, MAX_CHECK.name)];
  const found = check.found.slice(0, MAX_CHECK.text);
  // A truncated command would be dangerous to type, so a remedy that is too long is replaced, not cut.
  const safeRemedy = remedy.length <= MAX_CHECK.text ? remedy : "rex agent --check";
  return [{ code, name, subject, sameAs: sameAs && [...sameAs], level, found, remedy: safeRemedy }];
}
