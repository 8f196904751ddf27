/** Checks how the `backup_*` keys of `[server]` fit together, and derives what the host can do. */
import { join } from "node:path";
import type * as z from "zod";
import type { BackupTool } from "#shared/domain/backup.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { zServer } from "./keys.ts";
import type { BackupReport } from "#shared/domain/messages.ts";

type ServerSection = z.infer<typeof zServer>;
type Key = keyof ServerSection;

export const NATIVE_TOOL: Record<EngineName, BackupTool> = {
  postgres: "pgbackrest",
  mariadb: "mariadb-backup",
  mysql: "clone",
};

const DIRECTORY_KEYS: Key[] = ["backup_archive", "backup_compression", "backup_retention_ms"];

/** The keys that each tool accepts. The first is required. */
const KEYS: Record<BackupTool, [Key, ...Key[]]> = {
  pgbackrest: ["backup_stanza", "backup_config_file", "backup_full_every_ms", "backup_on"],
  "mariadb-backup": ["backup_directory", "backup_bucket", ...DIRECTORY_KEYS],
  clone: ["backup_directory", "backup_bucket", "backup_on", ...DIRECTORY_KEYS],
  command: ["backup_command", "backup_restore_command", "backup_directory", "backup_on", ...DIRECTORY_KEYS],
};

export const BACKUP_TIMER = "interrex-backup.timer";
/** The host's timer touches this file in the state directory. */
export const DUE_FILE = "backup-due";

/** Whether backups at this location are in S3. `s3` is the name of the remote in rclone's configuration. */
export function isBucket(location: string): boolean {
  return location.startsWith("s3:");
}

/** Returns one message for each contradiction between the keys. Paths must already be absolute. */
export function checkBackupKeys(server: ServerSection): string[] {
  const { backup_tool: tool, backup_directory: directory, data_directory: data, engine } = server;
  const given = [...new Set(Object.values(KEYS).flat())].filter((key) => server[key] !== undefined);
  const choices = `"${NATIVE_TOOL[engine]}" or "command"`;
  if (tool === undefined) return given.map((key) => `server.${key} needs a tool: set server.backup_tool to ${choices}`);
  const named = `server.backup_tool = "${tool}"`;
  if (tool !== "command" && tool !== NATIVE_TOOL[engine]) return [`${named} is for another engine: use ${choices}`];
  const [needed] = KEYS[tool];
  if (!given.includes(needed)) return [`${named} needs server.${needed}: add it`];
  if (`${directory}/`.startsWith(join(data, "/")))
    return [`server.backup_directory = "${directory}" is in the data directory: choose one on another disk`];
  const { backup_bucket: bucket } = server;
  if (
    bucket !== undefined &&
    KEYS[tool].includes("backup_bucket") &&
    (!isBucket(bucket) || server.backup_compression !== "zstd")
  )
    return [`server.backup_bucket = "${bucket}": write s3:BUCKET/PATH, and set server.backup_compression = "zstd"`];
  const keyWithoutDirectory =
    tool === "command" && directory === undefined ? DIRECTORY_KEYS.find((key) => given.includes(key)) : undefined;
  if (keyWithoutDirectory)
    return [`server.${keyWithoutDirectory} applies to server.backup_directory: add that, or remove it`];
  return given
    .filter((key) => !KEYS[tool].includes(key))
    .map((key) => `${named} has no use for server.${key}: remove it`);
}

export type BackupCapabilities = Pick<BackupReport, "tool" | "needsPrimary" | "canRestore">;

/** Returns null on a host that makes no backups. */
export function getBackupCapabilities(server: ServerSection): BackupCapabilities | null {
  const { backup_tool: tool, backup_on: role, engine } = server;
  if (tool === undefined) return null;
  return {
    tool,
    // By default, pgBackRest and MariaDB backups run on the primary. On a standby, pgBackRest would also have to reach
    // the primary's host. A backup of a MariaDB replica does not record exactly which transactions it contains.
    needsPrimary: role === undefined ? tool === "pgbackrest" || engine === "mariadb" : role === "primary",
    canRestore: tool !== "command" || (server.backup_restore_command ?? server.backup_directory) !== undefined,
  };
}
