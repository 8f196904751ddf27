/** Runs the agent's own checks on a configuration before it is written. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import type { HostView } from "#shared/protocol/hosts.ts";
import { checkCoordinatorAccess, VERSION_CHECK } from "../check/coordinator.ts";
import type { SetupOptions } from "./server.ts";
import { ConfigError, readConfig } from "../../config/config.ts";
import type { EngineCheck } from "../../engine/requirements.ts";
import { renderConfig, type ConfigValues } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";
import { SetupError } from "../../os/file-changes.ts";
import { formatTasks, type Task } from "./tasks.ts";

/** Throws a SetupError if the agent would not even start. */
export function checkTrialConfig(host: Host, values: ConfigValues, token: string): Promise<EngineCheck[]> {
  return withTrialFile(host, values, token, host.check);
}

/** Throws if the coordinator would refuse this version's agent. The agent that runs now is then left running. */
export function assertCoordinatorIsCurrent(checks: readonly EngineCheck[]): void {
  const tasks = checksToTasks(checks.filter(({ code }) => code === VERSION_CHECK));
  if (tasks.length > 0)
    throw new SetupError(["the coordinator must be upgraded first. Nothing was changed.", ...formatTasks(tasks)]);
}

/**
 * Fetches the coordinator's view for a host that has no configuration yet. Throws a SetupError with the reason if that
 * fails.
 */
export async function fetchViewForJoin(
  host: Host,
  options: SetupOptions,
  { token, ca }: { token: string; ca: string | null },
): Promise<HostView> {
  const { coordinator = "", dataservice = "", host: name = "" } = options;
  const top = {
    coordinator,
    dataservice,
    host: name,
    // The state directory is needed because this host's agent may have exchanged the token for a newer one.
    state_directory: host.state,
    ...(options.caFile && { ca_file: ca === null ? options.caFile : "ca.pem" }),
  };
  const { view, checks } = await withTrialFile(host, { top, tables: { connector: { port: 0 } } }, token, (file) => {
    if (ca !== null) writeFileSync(join(dirname(file), "ca.pem"), ca);
    return checkCoordinatorAccess(readConfig(file));
  });
  if (view !== null) return view;
  throw new SetupError([
    `${name} cannot join ${dataservice}. Nothing was changed.`,
    ...formatTasks(checksToTasks(checks)),
  ]);
}

/** Fetches the coordinator's view for a host that has a configuration. */
export async function fetchHostView(host: Host, configured: ConfigValues, token: string): Promise<HostView> {
  const { view, checks } = await withTrialFile(host, configured, token, (file) =>
    checkCoordinatorAccess(readConfig(file)),
  );
  if (view !== null) return view;
  throw new SetupError([
    "the coordinator cannot be asked. Nothing was changed.",
    ...formatTasks(checksToTasks(checks)),
  ]);
}

/** Calls `use` with a temporary configuration file that holds these values. A ConfigError becomes a SetupError. */
export async function withTrialFile<T>(
  host: Host,
  values: ConfigValues,
  token: string,
  use: (file: string) => Promise<T>,
): Promise<T> {
  using temporary = mkdtempDisposableSync(join(tmpdir(), "interrex-setup-"));
  const directory = temporary.path;
  const file = join(directory, "agent.toml");
  try {
    const tokenPath = join(directory, "token");
    writeFileSync(tokenPath, `${token}\n`, { mode: 0o600 });
    writeFileSync(file, renderConfig({ ...values, top: { ...values.top, token_file: tokenPath } }), { mode: 0o600 });
    return await use(file);
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    throw new SetupError(error.lines.map((line) => line.replaceAll(file, agentFile(host))));
  }
}

export function checksToTasks(checks: readonly EngineCheck[]): Task[] {
  return checks.filter((each) => each.level !== "ok" && each.setup !== "meets").map(checkToTask);
}

function checkToTask({ code, name, level, found, remedy }: EngineCheck): Task {
  return {
    requirement: code,
    why: `${name}: ${found}`,
    lines: remedy === undefined ? [] : [remedy],
    isAdvice: level === "warning",
  };
}
