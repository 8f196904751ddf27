/**
 * Sets up a watch-only agent. This writes the agent's own files and unit, and changes nothing of the server's.
 * Spec: FOUND-13
 */
import { existsSync, mkdirSync } from "node:fs";
import { DEFAULT_REPLICATION_USER } from "../../engine/configuration.ts";
import { SERVER_TIMED_OUT, type EngineCheck } from "../../engine/requirements.ts";
import { detectManager, TAKE_OVER } from "../../member/watch/other-manager.ts";
import { timeoutError, type Plan } from "./changes.ts";
import { configFiles, readToken } from "./config-files.ts";
import type { ConfigValues, ConfigTable } from "./config-text.ts";
import { readState, trustTasks } from "./guards.ts";
import { passwordsFile, type Host } from "./host.ts";
import { addressTasks } from "./new-address.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { planServices } from "./services.ts";
import { checksToTasks, checkTrialConfig } from "./trial.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";

export function isWatching(values: ConfigValues | null): boolean {
  return values?.tables["server"]?.["watch_only"] === true;
}

/** Returns the keys of `[server]` that a new watch-only agent needs. */
export function watchKeys({ server }: FoundServer, { replicationUser }: SetupOptions): ConfigTable {
  // On MariaDB and MySQL, the agent's check tries to log in with the replication account. Unless the operator names
  // one, use Interrex's default account and not the detected one. Failed logins without its password could lock the
  // operator's account.
  const isGuessed = server.engine !== "postgres" && replicationUser === undefined;
  return { watch_only: true, ...(isGuessed && { replication_user: DEFAULT_REPLICATION_USER }) };
}

interface WatchInput {
  found: FoundServer;
  values: ConfigValues;
  configured: ConfigValues | null;
  /** The sentences that describe the detected server. */
  sentences: string[];
}

export async function planWatch(host: Host, options: SetupOptions, watched: WatchInput): Promise<Plan> {
  const { found, values, configured } = watched;
  const state = String(values.top["state_directory"]);
  if (options.allow !== undefined || options.hasFirewall === true)
    throw new SetupError([`--allow and --firewall change the server's files: give them with \`${TAKE_OVER}\``]);
  if (readState(values)?.founded === true)
    throw new SetupError([
      `${state} holds the state of an agent that has managed this server: move that directory away`,
    ]);
  const token = readToken(host, options);
  const checks = await checkTrialConfig(host, values, token);
  assertCanQueryServer(host, watched, checks);
  const files = configFiles(host, { values, configured, token });
  const service = await planServices(host, { values, found, isChanged: files.length > 0 });
  // Create the state directory first, because the agent's unit may not write outside it.
  const apply = (): void => void mkdirSync(state, { recursive: true, mode: 0o700 });
  const directory: Change[] = existsSync(state) ? [] : [{ what: `create ${state}`, details: [], apply }];
  const advice = [...found.facts.unfit, ...checksToTasks(checks)].map(({ why, lines }) => ({
    why,
    lines,
    isAdvice: true,
  }));
  return {
    found: [...watched.sentences, managerSentence(host, found), "Its agent only watches, and changes nothing in it."],
    changes: [...files, ...directory, ...service.changes],
    tasks: [...addressTasks(values), ...service.tasks, ...advice, ...trustTasks([host.node, host.rex])],
  };
}

function managerSentence(host: Host, { server }: FoundServer): string {
  const { manager, present } = detectManager({ ...server, data_directory: server.dataDirectory }, host.units);
  if (present !== null) return `${present.how}, and remains its manager.`;
  if (manager.state === "none") return "No other manager runs on this host.";
  return `${manager.name === "" ? "" : `${manager.name} runs here. `}Whether another manager acts cannot be seen from this host.`;
}

const GRANTS = {
  postgres: "GRANT pg_monitor TO NAME;",
  mariadb: "GRANT PROCESS, BINLOG MONITOR, SLAVE MONITOR ON *.* TO NAME@localhost;",
  mysql:
    "GRANT PROCESS, REPLICATION CLIENT ON *.* TO NAME@localhost; GRANT SELECT ON performance_schema.* TO NAME@localhost;",
};

/** Throws if the agent cannot log in to the server, because it would report the server as unresponsive. */
function assertCanQueryServer(host: Host, { found: { server } }: WatchInput, checks: readonly EngineCheck[]): void {
  const refusal = checks.find(({ code, ok }) => code === "server-answers" && !ok);
  if (server.mainProcess === null || refusal === undefined) return;
  if (refusal.remedy === SERVER_TIMED_OUT.remedy) throw timeoutError(server.name);
  const passwordLocation =
    server.engine === "postgres"
      ? "the .pgpass of the server's account: *:*:*:NAME:PASSWORD"
      : `${passwordsFile(host)}, mode 600: the lines [NAME] and password = PASSWORD`;
  throw new SetupError([
    `the server cannot be queried by the agent: ${refusal.found}. Nothing was changed.`,
    `Name an account that may log in over the Unix socket with --watch-user NAME. It needs: ${GRANTS[server.engine]}`,
    `Write its password to ${passwordLocation}`,
  ]);
}
