/** Works out where a recovery finds its backups, from this host's `agent.toml`, from flags, or from both. */
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { RecoveryFlags } from "#shared/domain/recovery.ts";
import { ConfigError, readServerConfig, type ServerConfig } from "../../config/config.ts";
import { RecoveryFailure, type RecoverySource } from "./driver.ts";
import { lookUpAccount, type RunAs } from "../../os/account.ts";
import { BackupDirectory } from "../directory.ts";
import { makeJob, runScript } from "../../os/job.ts";

const DEFAULT_CONFIG = "/etc/interrex/agent.toml";
const NAME_BACKUPS_HINT = "give --stanza for pgBackRest, or --from with the directory of the backups";

export function buildMemberSource(member: ServerConfig, runAs = member.run_as): RecoverySource {
  return {
    engine: member.engine,
    member,
    runAs: resolveAccount(runAs ?? defaultAccount(member.engine)),
    binDirectory: member.bin_directory,
    user: member.user,
    backupDirectory: member.backup_bucket ?? member.backup_directory,
    unpackCommand: member.backup_restore_command,
    stanza: member.backup_stanza,
    toolConfig: member.backup_config_file,
  };
}

/** Describes the server in the agent's configuration file `path`. */
export function findMemberSource(path: string): RecoverySource {
  const member = readNeighbour(path);
  if (member === null) throw invalidConfiguration(`${path} names no server`, "run this on the member's host");
  return buildMemberSource(member);
}

export async function findSource(
  flags: RecoveryFlags,
  signal: AbortSignal,
): Promise<{ source: RecoverySource; neighbour: ServerConfig | null }> {
  const { stanza, from } = flags;
  const neighbour = readNeighbour(flags.agentConfig);
  const isOwn =
    neighbour?.backup_tool !== undefined &&
    (stanza ?? neighbour.backup_stanza) === neighbour.backup_stanza &&
    (from ?? neighbour.backup_directory) === neighbour.backup_directory;
  const base = isOwn ? buildMemberSource(neighbour, flags.runAs) : await buildSourceFromFlags(flags, neighbour, signal);
  const { engine = base.engine, restoreCommand, serverConfig } = flags;
  if (engine !== base.engine)
    throw invalidConfiguration(`--engine is ${engine}, and the backups are of ${base.engine}`, "leave it out");
  if (engine !== "postgres" && (restoreCommand ?? flags.timeline) !== undefined)
    throw invalidConfiguration("--restore-command and --timeline are for PostgreSQL", "leave them out");
  if (serverConfig !== undefined && !existsSync(serverConfig))
    throw invalidConfiguration(
      `--server-config ${serverConfig} does not exist`,
      "name the server's configuration file",
    );
  const source = {
    ...base,
    binDirectory: flags.binDirectory ?? base.binDirectory,
    user: flags.user ?? base.user,
    unpackCommand: flags.unpackCommand ?? base.unpackCommand,
    toolConfig: flags.pgbackrestConfig ?? base.toolConfig,
    restoreCommand,
    serverConfig,
  };
  return { source, neighbour };
}

async function buildSourceFromFlags(
  { stanza, from, unpackCommand, runAs: named, engine: given, agentConfig = DEFAULT_CONFIG }: RecoveryFlags,
  neighbour: ServerConfig | null,
  signal: AbortSignal,
): Promise<RecoverySource> {
  if (from === undefined) {
    if ((stanza ?? unpackCommand) !== undefined)
      return { engine: "postgres", member: null, runAs: resolveAccount(named ?? "postgres"), stanza };
    if (neighbour) throw invalidConfiguration(`${agentConfig} names no backup_tool`, NAME_BACKUPS_HINT);
    if (existsSync(agentConfig))
      throw invalidConfiguration(
        `${agentConfig} names no server, or cannot be read`,
        `run it as root, or ${NAME_BACKUPS_HINT}`,
      );
    throw invalidConfiguration(`there is no ${agentConfig} that says where the backups are`, NAME_BACKUPS_HINT);
  }
  if (!existsSync(from))
    throw new RecoveryFailure("no-backup", `${from} does not exist`, "mount it, or correct --from");
  // Only their owner can read the backups, so the directory's owner is the default account.
  const { uid } = statSync(from);
  const owner = named ?? (uid === 0 ? undefined : String(uid));
  const engine = given ?? (await detectEngine(from, owner === undefined ? null : resolveAccount(owner), signal));
  return { engine, member: null, runAs: resolveAccount(owner ?? defaultAccount(engine)), backupDirectory: from };
}

async function detectEngine(directory: string, runAs: RunAs | null, signal: AbortSignal): Promise<EngineName> {
  const job = makeJob(runAs, signal);
  const newest = (await new BackupDirectory(directory, "").list(job)).at(-1);
  if (!newest)
    throw new RecoveryFailure("no-backup", `${directory} holds no backup`, "give --from the members' backup_directory");
  const named = newest.manifest?.engine ?? "";
  if (Object.hasOwn(ENGINES, named)) return named as EngineName;
  const names = await runScript(job, `sed -n 's|^[0-9]* data/\\([^/]*\\)$|\\1|p' "$1/files"`, [newest.path]);
  if (/^PG_VERSION$|^base\.tar/m.test(names)) return "postgres";
  if (/^(?:xtrabackup|mariadb_backup)_info$/m.test(names)) return "mariadb";
  if (/^mysql\.ibd$/m.test(names)) return "mysql";
  throw invalidConfiguration(`${newest.path} does not show its engine`, "give --engine");
}

/**
 * Reads the configuration of this host's server. Returns null if the default file cannot be read, as may happen under
 * the server's account. The flags must then supply everything.
 */
function readNeighbour(named: string | undefined): ServerConfig | null {
  try {
    if (named === undefined) accessSync(DEFAULT_CONFIG, constants.R_OK);
  } catch {
    return null;
  }
  try {
    return readServerConfig(named ?? DEFAULT_CONFIG);
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    throw invalidConfiguration(error.lines.join("; "), "correct it, or do without it by --agent-config /dev/null");
  }
}

function defaultAccount(engine: EngineName): string {
  return engine === "postgres" ? "postgres" : "mysql";
}

/**
 * Looks up the account to run as. Returns null unless this process is root, because only root can switch accounts. It
 * refuses root itself, because no server runs as root.
 */
function resolveAccount(name: string): RunAs | null {
  if (process.getuid?.() !== 0) return null;
  try {
    const account = lookUpAccount(name);
    if (account.uid !== 0) return account;
  } catch {
    throw invalidConfiguration(`this host has no account ${name}`, "install the server, or give --run-as");
  }
  throw invalidConfiguration("a database server does not run as root", "give --run-as its own account");
}

function invalidConfiguration(found: string, remedy: string): RecoveryFailure {
  return new RecoveryFailure("invalid-configuration", found, remedy);
}
