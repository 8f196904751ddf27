/**
 * Sets up an unprivileged account for the connector, because it parses untrusted input. A router's agent runs under
 * that account too.
 */
import { existsSync, lstatSync, realpathSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { CONNECTOR_PATHS } from "../../config/config.ts";
import type { ConfigValues } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";
import { SANDBOX } from "./sandbox.ts";
import { quoted } from "./unit-syntax.ts";
import { type Change, SetupError, hostPath } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import { CONNECTOR_ACCOUNT as ACCOUNT } from "../../os/account.ts";

const FIRST_UNPRIVILEGED_PORT = 1_024;
/** systemd creates a unit's StateDirectory below this directory. */
const STATE_ROOT = "/var/lib/";

export interface RouterAccount {
  /** The lines for the unit's `[Service]` section, or null if the agent must keep running as root. */
  lines: string[] | null;
  changes: Change[];
  tasks: Task[];
}

export async function routerAccount(host: Host, values: ConfigValues): Promise<RouterAccount> {
  const { top, tables } = values;
  if (tables["connector"] === undefined || !host.hasSystemd) return { lines: null, changes: [], tasks: [] };
  const entry = (await host.run("getent", ["passwd", ACCOUNT])).stdout.split(":");
  const ids = entry.length > 3 ? { uid: Number(entry[2]), gid: Number(entry[3]) } : null;
  const changes = ids ? [] : [createAccount(host)];
  // On a member only the connector runs under the account. The agent remains root.
  if (tables["server"] !== undefined) return { lines: null, changes, tasks: [] };
  const named = [top["token_file"], top["ca_file"], ...CONNECTOR_PATHS.map((key) => tables["connector"]?.[key])];
  const files = named.filter((path) => typeof path === "string").map((path) => resolve(host.configuration, path));
  // The unit chowns the agent's own files at each start, so it does not matter who wrote them last.
  const isOwn = (path: string): boolean =>
    dirname(path) === host.configuration && !lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink();
  const all = [agentFile(host), ...files];
  const own = all.filter(isOwn);
  const directory = existsSync(host.configuration) ? [host.configuration] : [];
  const foreign = [host.node, host.rex, ...directory, ...all.filter((path) => !isOwn(path))];
  const hidden = foreign.filter((path) => !isReadable(path, ids));
  const state = String(top["state_directory"]);
  const blockers = [
    ...hidden.map((path) => `let the account ${ACCOUNT} read ${path}`),
    ...(state.startsWith(hostPath(host, STATE_ROOT)) ? [] : [`move state_directory below ${STATE_ROOT}`]),
  ];
  if (blockers.length > 0) {
    const why = `This router's agent runs as root. To change that, ${blockers.join(", ")}, and run this command again`;
    return { lines: null, changes, tasks: [{ why, lines: [], isAdvice: true }] };
  }
  const ports = Object.values(tables).flatMap((table) => [table?.["port"], table?.["read_only_port"]].map(Number));
  const capabilities = ports.some((port) => port > 0 && port < FIRST_UNPRIVILEGED_PORT) ? "CAP_NET_BIND_SERVICE" : "";
  const lines = [
    `User=${ACCOUNT}`,
    `ExecStartPre=-+/bin/chown --no-dereference ${ACCOUNT} ${own.map(quoted).join(" ")}`,
    `StateDirectory=${quoted(state.slice(hostPath(host, STATE_ROOT).length))}`,
    "StateDirectoryMode=0700",
    `Environment=${quoted(`XDG_CACHE_HOME=${state}/compile-cache`)}`,
    "LimitNICE=-10",
    "NoNewPrivileges=yes",
    "ProtectSystem=strict",
    "PrivateTmp=yes",
    "RemoveIPC=yes",
    "RestrictSUIDSGID=yes",
    ...SANDBOX,
    `CapabilityBoundingSet=${capabilities}`,
    `AmbientCapabilities=${capabilities}`,
  ];
  return { lines, changes, tasks: [] };
}

function createAccount(host: Host): Change {
  const apply = async (): Promise<void> => {
    const args = [
      "--system",
      "--user-group",
      "--no-create-home",
      "--home-dir",
      "/nonexistent",
      "--shell",
      "/usr/sbin/nologin",
    ];
    const { status, stderr } = await host.run("useradd", [...args, ACCOUNT]);
    if (status !== 0)
      throw new SetupError([`useradd: ${stderr.trim()}: create the system account ${ACCOUNT} yourself`]);
  };
  return { what: `create the system account ${ACCOUNT}, under which the connector runs`, details: [], apply };
}

/**
 * Whether the account can read `path`, judged by the modes of the file and its directories. Nothing in /tmp counts,
 * because the unit has a private /tmp.
 */
function isReadable(path: string, ids: { uid: number; gid: number } | null): boolean {
  const hasPermission = (each: string, permission: number): boolean => {
    const { mode, uid, gid } = statSync(each);
    return ((uid === ids?.uid ? mode >> 6 : gid === ids?.gid ? mode >> 3 : mode) & permission) !== 0;
  };
  const mayEnter = (directory: string): boolean =>
    directory === "/" ||
    (!["/tmp", "/var/tmp"].includes(directory) && hasPermission(directory, 1) && mayEnter(dirname(directory)));
  try {
    return hasPermission(path, 4) && mayEnter(dirname(path)) && mayEnter(dirname(realpathSync(path)));
  } catch {
    return false;
  }
}
