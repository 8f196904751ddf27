/**
 * `rex agent setup --backups`: sets up daily backups and log archiving on shared storage or in S3, so that the
 * operator need not edit any file.
 */
import { chownSync, existsSync, mkdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { BACKUP_TIMER, DUE_FILE, isBucket, NATIVE_TOOL } from "../../config/backup-keys.ts";
import { archiveRestart, arrangePgbackrest } from "./postgres/pgbackrest.ts";
import { systemctl, queryUnitState, type Plan } from "./changes.ts";
import { readConfigured } from "./config-files.ts";
import type { ConfigTable } from "./config-text.ts";
import { readState } from "./guards.ts";
import { agentFile, type Host, runAs } from "./host.ts";
import { planPgbackrestKeys, planRcloneKeys } from "./s3-keys.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import type { ChangesAndTasks } from "./services.ts";
import { findServer, planSetup } from "./setup.ts";
import { type Change, putFile, SetupError, hostPath } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";

const RETENTION_DAYS = 14;

/**
 * Plans three stages: first the storage and the backup tool, then the agent, whose checks need both, and last the
 * schedule. With `--join`, these follow the preparation of the server. Changes nothing.
 */
export async function planBackups(host: Host, options: SetupOptions, storage: string): Promise<Plan> {
  const configured = readConfigured(host);
  const isJoining = options.join !== undefined;
  const found = configured || isJoining ? await findServer(host, options, configured) : null;
  const isBootstrapped = configured !== null && readState(configured)?.founded === true;
  if (!found || found.facts.role === "down" || !(isJoining || isBootstrapped))
    throw new SetupError([
      "--backups is for a member that `rex ls` shows ONLINE: run it there, or together with `--join`",
    ]);
  const [name, before] = [
    String(configured?.top["dataservice"] ?? options.dataservice),
    configured?.tables["server"] ?? {},
  ];
  const tool = NATIVE_TOOL[found.server.engine];
  if ((before["backup_tool"] ?? tool) !== tool)
    throw new SetupError([
      `${agentFile(host)} names a backup command of yours: remove its keys, or leave --backups out`,
    ]);
  if (before["backup_bucket"] !== undefined && !isBucket(storage))
    throw new SetupError([`${agentFile(host)} names a bucket: remove backup_bucket, or give --backups that bucket`]);
  const directory = `${storage.replace(/\/$/, "")}/${name}`;
  const isPostgres = found.server.engine === "postgres";
  const location: ConfigTable = isBucket(storage)
    ? {
        backup_directory: getWorkDirectory(found),
        backup_bucket: directory.replace("//", ""),
        backup_compression: "zstd",
      }
    : { backup_directory: directory };
  const keys: ConfigTable = isPostgres
    ? { backup_stanza: name }
    : { ...location, backup_retention_ms: before["backup_retention_ms"] ?? `${RETENTION_DAYS}d` };
  const planRestart = async (): Promise<ChangesAndTasks> =>
    isPostgres ? archiveRestart(host, found, isBootstrapped) : { changes: [], tasks: [] };
  // A joining server is restarted before its agent starts. Later, that would break a replica's copy or move the primary.
  const early = configured ? null : await planRestart();
  const changes = [
    ...(await planStorage(host, found, { storage, name })),
    ...(early?.changes.map((change) => ({ ...change, details: [] })) ?? []),
  ];
  const dueFile = join(String(configured?.top["state_directory"] ?? host.state), DUE_FILE);
  const planSchedule = async (tasks: Task[]): Promise<Plan> => {
    const restart = early ? { changes: [], tasks: early.tasks } : await planRestart();
    // The agent's check warns that `archive_mode` needs a restart. That warning is dropped if this plan already
    // restarts the server, or asks the operator to.
    const isRestarted = restart.changes.length + restart.tasks.length > 0;
    const remaining = tasks.filter(
      ({ requirement, isAdvice }) => !(isRestarted && isAdvice && requirement === "server-configuration"),
    );
    const isFirst = found.facts.role === "primary" && restart.tasks.length === 0 && !existsSync(dueFile);
    return {
      found: [],
      changes: [...restart.changes, ...(isFirst ? [firstBackup(dueFile)] : [])],
      tasks: [...restart.tasks, ...remaining, ...sameDiskTasks(host, found, storage), ...cronTasks(host, dueFile)],
    };
  };
  const planAgent = async (): Promise<Plan> => {
    const plan = await planSetup(host, { ...options, serverKeys: { backup_tool: tool, ...keys } });
    const next = { what: "begin the backups", plan: () => planSchedule(plan.tasks) };
    return {
      ...plan,
      found: isJoining ? plan.found : [],
      changes: [...plan.changes, ...(await timerChanges(host))],
      next,
    };
  };
  const what = `name the tool in agent.toml, restart the agent${isPostgres ? " and an idle server" : ""}, and enable ${BACKUP_TIMER}`;
  const intro = `Backups of ${name} and their archive go to ${directory}, by ${tool}.`;
  return changes.length > 0 ? { found: [intro], changes, tasks: [], next: { what, plan: planAgent } } : planAgent();
}

/** Plans the dataservice's directory on the storage, and the tool's configuration. Throws if either is impossible. */
export async function planStorage(
  host: Host,
  found: FoundServer,
  { storage, name }: { storage: string; name: string },
): Promise<Change[]> {
  if (isBucket(storage)) return planBucket(host, found, { storage, name });
  const directory = join(storage, name);
  const changes = await storageChanges(host, found, { storage, directory });
  if (found.server.engine !== "postgres") return changes;
  return [...changes, ...(await arrangePgbackrest(host, found, { stanza: name, directory, days: RETENTION_DAYS }))];
}

async function planBucket(
  host: Host,
  found: FoundServer,
  { storage, name }: { storage: string; name: string },
): Promise<Change[]> {
  const [, bucket = "", path = ""] = /^s3:\/\/([^/]+)(.*)$/.exec(storage) ?? [];
  if (found.server.engine === "postgres") {
    const stanza = { stanza: name, directory: `${path}/${name}` };
    const s3 = { bucket, keys: planPgbackrestKeys(host, found, { ...stanza, bucket }) };
    return arrangePgbackrest(host, found, { ...stanza, days: RETENTION_DAYS, s3 });
  }
  const directory = getWorkDirectory(found);
  return [
    ...(await planRcloneKeys(host, found, `s3:${bucket}${path}/${name}`)),
    ...(await storageChanges(host, found, { storage: dirname(directory), directory })),
  ];
}

/** MariaDB and MySQL make a backup on the host, and upload it afterwards. */
function getWorkDirectory({ server }: FoundServer): string {
  return `${server.dataDirectory}-backup`;
}

/**
 * Plans to create the dataservice's backup directory below `storage`. Throws if `storage` itself is missing, because
 * most likely its file system is not mounted.
 */
async function storageChanges(
  host: Host,
  { server, facts: { account } }: FoundServer,
  { storage, directory }: { storage: string; directory: string },
): Promise<Change[]> {
  const refuse = (why: string): never => {
    throw new SetupError([`--backups ${storage}: ${why}. Nothing was changed.`]);
  };
  if (statSync(hostPath(host, storage), { throwIfNoEntry: false })?.isDirectory() !== true)
    refuse("there is no such directory: mount the storage that all members share");
  if (`${directory}/`.startsWith(join(server.dataDirectory, "/"))) refuse("that is in the data directory");
  const path = hostPath(host, directory);
  const [test, tested] = existsSync(path) ? ["-w", path] : ["-x", hostPath(host, storage)];
  if ((await runAs(host, account.name, ["test", test, tested])).status !== 0)
    refuse(`${account.name} may not use ${tested}. That account needs the same uid on all members`);
  if (existsSync(path)) return [];
  const apply = (): void => {
    try {
      mkdirSync(path, { recursive: true, mode: 0o700 });
      chownSync(path, account.uid, account.gid);
    } catch (error) {
      throw new SetupError([`${(error as Error).message}: create ${directory} for ${account.name}`]);
    }
  };
  return [{ what: `create ${directory} for ${account.name}`, details: [], apply }];
}

async function timerChanges(host: Host): Promise<Change[]> {
  if (!host.hasSystemd || (await queryUnitState(host, "is-active", BACKUP_TIMER)) === "active") return [];
  const apply = async (): Promise<void> => void (await systemctl(host, "enable", "--now", BACKUP_TIMER));
  return [{ what: `enable ${BACKUP_TIMER}: a backup every day at 02:00 UTC`, details: [], apply }];
}

function firstBackup(dueFile: string): Change {
  const apply = (): void => putFile({ path: dueFile, content: "", mode: 0o644 });
  return { what: "ask for the first backup: `rex backups` shows it", details: [], apply };
}

function cronTasks(host: Host, dueFile: string): Task[] {
  return host.hasSystemd || host.container
    ? []
    : [{ why: "No systemd runs here. Have cron run this daily", lines: [`touch ${dueFile}`] }];
}

function sameDiskTasks(host: Host, { server }: FoundServer, storage: string): Task[] {
  if (isBucket(storage)) return [];
  if (statSync(hostPath(host, storage)).dev !== statSync(hostPath(host, server.dataDirectory)).dev) return [];
  const why = `${storage} is on the disk of the data, and would be lost with it. Mount storage there that all members share`;
  return [{ why, lines: [] }];
}
