/**
 * Decides which of the agent's own files `rex agent remove` deletes, and whether `--purge` is safe for the other
 * members. Spec: FOUND-12
 */
import { existsSync, readdirSync, rmdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { checkCoordinatorAccess, type CoordinatorCheckResult } from "../check/coordinator.ts";
import { ConfigError, readConfig } from "../../config/config.ts";
import { AGENT_SOCKET } from "../../member/service/operator.ts";
import { LOADED_FILE } from "../../member/state/loaded.ts";
import { agentFile, type Host } from "./host.ts";
import { acceptsConnections } from "./new-address.ts";
import { deleteFile, SetupError, type Change } from "../../os/file-changes.ts";
import { CONNECTOR_SOCKET } from "../../process/connector-sockets.ts";
import { JOB_KINDS } from "#shared/domain/wire/limits.ts";

/**
 * These are deleted even without `--purge`. With the first three, the host could still authenticate to the other
 * agents, or as its connector. The others hold servers' settings and keys, which a later agent would use although they
 * are outdated by then.
 */
const SENSITIVE_FILES = ["peers.json", "secrets.json", "connector.pem", "server-config.json", "server-keys.json"];
/**
 * The files that a purge deletes. Anything else may be the operator's, or the only copy of something: data that
 * rebuilds have saved, WAL that was not archived, or a server's log.
 */
const AGENT_FILES = new Set([
  ...SENSITIVE_FILES,
  ...["state", "members", "lease", "coordinators", "server-options", "upgrade-layout", ...JOB_KINDS].map(
    (name) => `${name}.json`,
  ),
  ...["lock", "log", "pid", "sock"].map((ending) => `guardian.${ending}`),
  "agent.lock",
  AGENT_SOCKET,
  LOADED_FILE,
  "firewall",
  "service",
  "backup-due",
  "backup-label",
  "compile-cache",
  "inherited-slots",
]);

/** Whether a purge deletes this file. That includes the temporary files that a crash during a write leaves behind. */
function isAgentFile(name: string): boolean {
  const finalName = name.replace(/\.(?:new|interrex)$/, "");
  return AGENT_FILES.has(finalName) || CONNECTOR_SOCKET.test(finalName) || /^reserve\.\d+$/.test(finalName);
}

export function deleteKeys(stateDirectory: string): Change[] {
  return SENSITIVE_FILES.flatMap((name) => deleteFile(join(stateDirectory, name)));
}

export function deleteState(stateDirectory: string): Change[] {
  if (!existsSync(stateDirectory)) return [];
  const apply = (): void => {
    for (const name of readdirSync(stateDirectory)) {
      const path = join(stateDirectory, name);
      if (isAgentFile(name)) rmSync(path, { recursive: true, force: true });
      else removeIfEmpty(path);
    }
    removeIfEmpty(stateDirectory);
  };
  return [{ what: `delete the agent's state in ${stateDirectory}`, details: [], apply }];
}

/** Lists what a purge leaves in the state directory. */
export function listKeptFiles(stateDirectory: string): string[] {
  if (!existsSync(stateDirectory)) return [];
  return readdirSync(stateDirectory, { withFileTypes: true })
    .filter((each) => !isAgentFile(each.name))
    .filter((each) => !each.isDirectory() || readdirSync(join(stateDirectory, each.name)).length > 0)
    .map(({ name }) => name);
}

export function removeIfEmpty(directory: string): void {
  try {
    rmdirSync(directory);
  } catch {
    // It is not empty, or is not a directory.
  }
}

/**
 * Throws a SetupError if the other members still depend on this one, or might. Otherwise returns whether this is known
 * to be the last member with an agent. Never throws for a host that the coordinator no longer knows. Spec: FOUND-12
 */
export async function checkSafeToPurge(
  host: Host,
  state: MemberDurable | null,
  { isPrimary, isForced }: { isPrimary: boolean; isForced: boolean },
): Promise<boolean> {
  if (!state?.founded) return false;
  const { view, isUnknownHost } = await queryCoordinator(host);
  if (!view && (isUnknownHost || isForced)) return false;
  if (!view) {
    throw new SetupError([
      `the coordinator cannot say whether the other members of ${state.dataservice} still need this one. Nothing was changed.`,
      "Make it answer first: `rex agent --check` says why it does not.",
      "To purge unchecked, add --force. Synchronous commits may then wait, and a primary without a coordinator may stop for lack of this agent.",
    ]);
  }
  if (view.durability === "sync") {
    throw new SetupError([
      `commits in ${state.dataservice} wait for replicas, and a server without its agent acknowledges none. Nothing was changed. First run`,
      "  rex set durability async    to remove Interrex from all hosts",
      ...(isPrimary ? [] : [`  rex member remove ${state.host}    to remove only this host`]),
    ]);
  }
  if (!isPrimary) return false;
  const others = view.members.filter(({ member }) => member !== state.host);
  const alive = await Promise.all(others.map(async ({ agent }) => agent !== null && acceptsConnections(agent)));
  const names = others.filter((_, index) => alive[index]).map(({ member }) => member);
  if (names.length === 0) return true;
  throw new SetupError([
    `the primary's agent must be removed last, and agents still run on ${names.join(", ")}. Nothing was changed.`,
    "Run `rex agent remove --purge --apply` there first.",
  ]);
}

async function queryCoordinator(host: Host): Promise<Omit<CoordinatorCheckResult, "checks">> {
  try {
    return await checkCoordinatorAccess(readConfig(agentFile(host)));
  } catch (error) {
    // An interrupted removal may have deleted the token already.
    if (error instanceof ConfigError) return { view: null, isUnknownHost: false };
    throw error;
  }
}
