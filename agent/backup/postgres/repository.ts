/** Runs pgBackRest, and parses what its `info` command reports about the repositories of a stanza. */
import * as z from "zod";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import type { ProgramResult } from "../../os/programs.ts";
import { readControlFile } from "../../engine/postgres/files/control-file.ts";
import { readMajorVersion } from "../../engine/postgres/server/version.ts";
import type { Job } from "../../os/job.ts";

/** A stanza, in all the repositories that pgBackRest's own configuration names. */
export interface PgbackrestStanza {
  stanza: string;
  configFile: string | undefined;
  fullEveryMs?: number | undefined;
}

/** The identity of a cluster, as created by `initdb` or `pg_upgrade`. `version` is the content of `PG_VERSION`. */
export interface ClusterIdentity {
  systemId: string;
  version: string;
}

export interface RepoState {
  /** The N of `repoN`. */
  repo: number;
  /** pgBackRest's message on why the repository cannot be used. Null if it is usable, with or without backups. */
  fault: string | null;
  /** Whether `stanza-create` has yet to be run. */
  isStanzaMissing: boolean;
  /** The cluster whose backups and WAL the repository accepts. */
  cluster: ClusterIdentity | null;
}

export interface PgbackrestBackup {
  repo: number;
  /** Unique only within its repository. */
  label: string;
  type: string;
  cluster: ClusterIdentity;
  /** The directory of its WAL below `archive/STANZA`, such as `17-1`. */
  archiveId: string;
  /** In whole seconds, rounded down. */
  startWallMs: number;
  stopWallMs: number;
  /** The first and the last segment that it needs to become consistent; null for an offline backup. */
  wal: { start: string; stop: string } | null;
  /** Null for an offline backup, and if the version of pgBackRest did not record LSNs. */
  lsn: { start: string; stop: string } | null;
  /** pgBackRest's `error` flag: the backup contains pages with a wrong checksum. */
  isDamaged: boolean;
  /** The size of the restored cluster, and how much of it this backup has copied. */
  sizeBytes: number;
  copiedBytes: number;
}

export interface ArchiveRange {
  repo: number;
  archiveId: string;
  cluster: ClusterIdentity;
  /** The lowest and the highest segment, or null if there is none. Segments between them may be missing. */
  min: string | null;
  max: string | null;
}

export interface PgbackrestInfo {
  repos: RepoState[];
  /** The backups of all readable repositories, oldest first. */
  backups: PgbackrestBackup[];
  archives: ArchiveRange[];
}

export interface BackupContents {
  tablespaces: { oid: string; name: string; location: string }[];
  /** The files with wrong checksums, relative to the data directory. */
  damagedFiles: string[];
}

/** The status codes of `info` for a stanza that is fine, or merely has no backup yet. */
const OK_CODES = new Set([0, 2]);
/** The status codes for a missing stanza directory, and for missing files in it. */
const NO_STANZA_CODES = new Set([1, 3]);
const LOGGING = ["--log-level-console=off", "--log-level-stderr=warn", "--no-log-timestamp"];
/** Newer versions print configuration warnings to stdout, regardless of `LOGGING`. */
const EARLY_MESSAGES = /^(?:P\d+ +(?:WARN|ERROR): .*\n(?: .*\n)*)+/;
/** This warning is expected, because `restoreStored` asks for links to be restored as plain directories and files. */
const EXPECTED_WARNING = /link '.*' will be restored (?:in a directory|as a file) at (?:the )?same location/;

/**
 * Returns the pgBackRest command with the options that select the stanza. It is also used in `archive_command` and in
 * advice.
 */
export function pgbackrestCommand({ stanza, configFile }: PgbackrestStanza): [string, ...string[]] {
  return ["pgbackrest", ...(configFile === undefined ? [] : [`--config=${configFile}`]), `--stanza=${stanza}`];
}

/**
 * Runs pgBackRest and returns its stdout. Its warnings are passed to the job, and a failure rejects with its error
 * messages.
 */
export async function runPgbackrest(
  job: Job,
  repository: PgbackrestStanza,
  args: readonly string[],
  variables?: Record<string, string>,
): Promise<string> {
  const errors: string[] = [];
  const read = ({ stdout, stderr }: ProgramResult) => {
    // The continuation lines of a message are indented. Newer versions prefix each message with a process number.
    for (const message of `${EARLY_MESSAGES.exec(stdout)?.[0] ?? ""}${stderr}`.split(/\n(?=\S)/)) {
      const text = redactPasswords(message.replaceAll(/\s+/g, " ").trim()).replace(/^P\d+ /, "");
      if (text.startsWith("ERROR: ")) errors.push(text);
      else if (text !== "" && !EXPECTED_WARNING.test(text)) job.warn(`pgBackRest: ${text.replace(/^WARN: /, "")}`);
    }
  };
  try {
    const stdout = await job.run([...pgbackrestCommand(repository), ...LOGGING, ...args], variables, read);
    return stdout.replace(EARLY_MESSAGES, "");
  } catch (error) {
    throw errors.length === 0 ? error : new Error(`pgbackrest: ${errors.join(" | ")}`);
  }
}

/** Reads the value that the operator has configured for an option of a command. Returns null if it has its default. */
export async function readPgbackrestOption(
  job: Job,
  repository: PgbackrestStanza,
  command: string,
  name: string,
): Promise<string | null> {
  return /^current: (.+)$/m.exec(await job.run([...pgbackrestCommand(repository), "help", command, name]))?.[1] ?? null;
}

/** Returns null if the directory has no cluster, or its control file is damaged. */
export function readClusterIdentity(dataDirectory: string): ClusterIdentity | null {
  const [systemId, major] = [readControlFile(dataDirectory)?.systemId, readMajorVersion(dataDirectory)];
  return systemId === undefined || major === null ? null : { systemId, version: String(major) };
}

/** An unreadable repository does not make this reject. It is returned with a `fault`. */
export async function readInfo(job: Job, repository: PgbackrestStanza): Promise<PgbackrestInfo> {
  const { repo: repos, status, db, backup, archive } = await runInfo(job, repository, []);
  const findCluster = ({ id, "repo-key": repo }: z.infer<typeof zDatabase>): ClusterIdentity => {
    const found = db.find((each) => each.id === id && each["repo-key"] === repo);
    return { systemId: found?.["system-id"] ?? "", version: found?.version ?? "" };
  };
  return {
    repos: (repos ?? [{ key: 1, status }]).map(({ key: repo, status: { code, message } }) => {
      const ids = db.filter((each) => each["repo-key"] === repo).map(({ id }) => id);
      return {
        repo,
        fault: OK_CODES.has(code) ? null : message.replaceAll(/\s+/g, " "),
        isStanzaMissing: NO_STANZA_CODES.has(code),
        cluster: ids.length === 0 ? null : findCluster({ id: Math.max(...ids), "repo-key": repo }),
      };
    }),
    backups: backup
      .map(({ database, label, type, timestamp, archive: wal, lsn, error, info }) => ({
        repo: database["repo-key"],
        label,
        type,
        cluster: findCluster(database),
        archiveId: `${findCluster(database).version}-${database.id}`,
        startWallMs: timestamp.start * 1_000,
        stopWallMs: timestamp.stop * 1_000,
        wal: parseRange(wal),
        lsn: parseRange(lsn),
        isDamaged: error === true,
        sizeBytes: info.size,
        copiedBytes: info.delta,
      }))
      .toSorted((a, b) => a.stopWallMs - b.stopWallMs),
    archives: archive.map(({ database, id, min, max }) => ({
      repo: database["repo-key"],
      archiveId: id,
      cluster: findCluster(database),
      min,
      max,
    })),
  };
}

export async function readBackupContents(
  job: Job,
  repository: PgbackrestStanza,
  backup: PgbackrestBackup,
): Promise<BackupContents> {
  const [found] = (await runInfo(job, repository, [`--repo=${backup.repo}`, `--set=${backup.label}`])).backup;
  if (!found) throw new Error(`pgBackRest cannot read ${backup.label} in repo${backup.repo}: check that repository`);
  return {
    tablespaces: (found.tablespace ?? []).map(({ oid, name, destination }) => ({
      oid: String(oid),
      name,
      location: destination,
    })),
    damagedFiles: found["error-list"] ?? [],
  };
}

export function isSameCluster(one: ClusterIdentity | null, other: ClusterIdentity | null): boolean {
  return one !== null && one.systemId === other?.systemId && one.version === other.version;
}

/**
 * Lists the backups that may be restored, oldest first: those without damaged pages, and not from before a major
 * upgrade. If `cluster` is null, each repository's current cluster is used.
 */
export function usableBackups({ repos, backups }: PgbackrestInfo, cluster: ClusterIdentity | null): PgbackrestBackup[] {
  const wanted = (repo: number) => cluster ?? repos.find((each) => each.repo === repo)?.cluster ?? null;
  return backups.filter((backup) => !backup.isDamaged && isSameCluster(backup.cluster, wanted(backup.repo)));
}

/**
 * The options that an operator may have set for an in-place restore. They are reset, because here they would write into
 * the running server's directories, leave databases out, or change how the copy recovers.
 */
const IN_PLACE_OPTIONS = [
  "archive-mode",
  "db-exclude",
  "db-include",
  "delta",
  "link-all",
  "link-map",
  "pg1-host",
  "recovery-option",
  "tablespace-map",
  "tablespace-map-all",
];

/**
 * Restores a complete backup into an empty directory, with `pg_wal` inside it. `words` are more arguments, which set
 * the recovery type, such as `--type=none`, and map the tablespaces. A tablespace that is not mapped is written to its
 * original location.
 */
export async function restoreStored(
  job: Job,
  repository: PgbackrestStanza,
  { backup, directory, words }: { backup: PgbackrestBackup; directory: string; words: readonly string[] },
): Promise<void> {
  const unset = IN_PLACE_OPTIONS.filter((name) => !words.some((arg) => arg.split("=")[0] === `--${name}`));
  const from = [`--repo=${backup.repo}`, `--set=${backup.label}`, `--pg1-path=${directory}`];
  await runPgbackrest(job, repository, [...from, ...unset.map((name) => `--reset-${name}`), ...words, "restore"]);
}

const zDatabase = z.object({ id: z.number(), "repo-key": z.number() });
const zStatus = z.object({ code: z.number(), message: z.string() });
const zRange = z.object({ start: z.string().nullable(), stop: z.string().nullable() }).optional();
const zStanza = z.object({
  status: zStatus,
  repo: z.array(z.object({ key: z.number(), status: zStatus })).optional(),
  db: z.array(zDatabase.extend({ "system-id": z.string(), version: z.string() })),
  archive: z
    .array(z.object({ database: zDatabase, id: z.string(), min: z.string().nullable(), max: z.string().nullable() }))
    .default([]),
  backup: z.array(
    z.object({
      database: zDatabase,
      label: z.string(),
      type: z.string(),
      timestamp: z.object({ start: z.number(), stop: z.number() }),
      archive: zRange,
      lsn: zRange,
      error: z.boolean().nullish(),
      info: z.object({ size: z.number(), delta: z.number() }),
      // These are present only with `--set`.
      tablespace: z.array(z.object({ oid: z.number(), name: z.string(), destination: z.string() })).nullish(),
      "error-list": z.array(z.string()).nullish(),
    }),
  ),
});

async function runInfo(job: Job, repository: PgbackrestStanza, args: string[]): Promise<z.infer<typeof zStanza>> {
  const output = await runPgbackrest(job, repository, [...args, "--output=json", "info"]);
  // A system identifier has more digits than a JavaScript number can hold, so it is quoted before parsing.
  const exact = output.replaceAll(/("system-id":)(\d+)/g, '$1"$2"');
  return z.tuple([zStanza]).parse(JSON.parse(exact))[0];
}

function parseRange(range: z.infer<typeof zRange>): { start: string; stop: string } | null {
  return range?.start && range.stop ? { start: range.start, stop: range.stop } : null;
}
