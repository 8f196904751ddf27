/** Makes, restores and checks this host's backups, with the tool that its configuration names. */
import type { Logger } from "pino";
import { extractWarnings } from "#shared/domain/warnings.ts";
import type { ServerConfig } from "../config/config.ts";
import type { ArchiveHost, ArchiveWatcher, BackupDriver, CompletedBackup, BackupServerFacts } from "./driver.ts";
import { BinlogArchiveWatcher } from "./binlog/archive/watch.ts";
import { evaluateRequirements, type EngineCheck } from "../engine/requirements.ts";
import { Deadline } from "../os/deadline.ts";
import { measureDirectory } from "../os/files.ts";
import { openBackups } from "./bucket.ts";
import { BACKUP_REQUIREMENTS, CREATE_DIRECTORY_HINT } from "./check.ts";
import { assertZstd, type BackupDirectory, measureBytes, runRestoreCommand } from "./directory.ts";
import { type BackupGuard, runGuarded, lockGuard, timeGuard } from "./guards.ts";
import { makeJob, runScript, type Job } from "../os/job.ts";
import { deleteExpired } from "./retention.ts";
import { assertFreeSpace, readDiskSpace, watchDataDisk } from "./space.ts";
import { type RestoreDestination, NOT_COPIED, type RestoreTask } from "../engine/restore.ts";
import { postgresBackups } from "./postgres/driver.ts";
import { buildBinlogOptions, buildPostgresOptions } from "../engine/options.ts";
import type { JobRun } from "#shared/domain/messages.ts";

/** Receives the progress and the warnings of a running backup. */
interface BackupCallbacks {
  onProgress: (progressGuard: Pick<JobRun, "bytes" | "totalBytes">) => void;
  warn: Job["warn"];
}

const DISCARD_TIMEOUT_MS = 60_000;
const CHECK_TIMEOUT_MS = 6_000;
/**
 * The slowest expected rate of verifying a backup's checksums. A restore gets extra time for the verification at this
 * rate.
 */
const MIN_CHECKED_BYTES_PER_MS = 10_000;

export class Backups {
  readonly #server: ServerConfig;
  readonly #host: string;
  readonly #driver: BackupDriver;
  readonly #directory: BackupDirectory | null;

  private constructor(server: ServerConfig, host: string, driver: BackupDriver) {
    this.#server = server;
    this.#host = host;
    this.#driver = driver;
    const { backup_directory: directory, backup_bucket: bucket } = server;
    this.#directory = directory === undefined ? null : openBackups(bucket ?? directory, host, directory);
  }

  static async open(server: ServerConfig, host: string, log: Logger): Promise<Backups> {
    return new Backups(server, host, await makeBackupDriver(server, host, log));
  }

  /**
   * Makes a backup. If this rejects, the caller must call `discard`, and after a Refusal it must call `endSessions`
   * first. Spec: BACKUP-1
   */
  async make(outerSignal: AbortSignal, callbacks: BackupCallbacks): Promise<CompletedBackup> {
    const { isBlocking } = this.#driver;
    const { data_directory: data, backup_lock_timeout_ms: lockTimeoutMs } = this.#server;
    const timeoutMessage = "the backup has not ended in time: check its storage, or raise server.backup_timeout_ms";
    const guards = [
      timeGuard(new Deadline(this.#server.backup_timeout_ms), timeoutMessage),
      await watchDataDisk(data),
      ...(isBlocking ? [lockGuard(isBlocking, lockTimeoutMs)] : []),
    ];
    return runGuarded(outerSignal, guards, async (signal) => {
      if (this.#directory) return this.#makeInDirectory(this.#directory, signal, callbacks);
      return (await this.#runTool(signal, "", callbacks.warn)) ?? { label: "", bytes: null };
    });
  }

  watchArchive(host: Omit<ArchiveHost, "job">): ArchiveWatcher | undefined {
    const archiveHost = { ...host, job: (signal: AbortSignal) => this.#job(signal) };
    const { engine, data_directory: dataDirectory, backup_archive: isEnabled = true } = this.#server;
    const directory = this.#directory;
    if (engine === "postgres" || directory === null) return this.#driver.watchArchive?.(archiveHost);
    if (!isEnabled) return undefined;
    return new BinlogArchiveWatcher(
      { dataDirectory, runAs: this.#driver.runAs, applicationName: this.#host },
      archiveHost,
      {
        path: directory.path,
        isCompressed: this.#server.backup_compression === "zstd",
        list: (job) => directory.list(job),
      },
    );
  }

  endSessions(): Promise<void> {
    return this.#driver.endSessions();
  }

  /** Deletes what a failed backup has written to `backup_directory`. */
  async discard(): Promise<void> {
    await this.#directory?.discard(this.#job(AbortSignal.timeout(DISCARD_TIMEOUT_MS)));
  }

  /**
   * Restores the newest backup and returns its label. The deadline restarts whenever the copy grows, so a large backup
   * does not time out. Spec: BACKUP-3
   */
  async restore(
    location: RestoreDestination,
    task: Omit<RestoreTask, "deadline"> & { deadline: Pick<Deadline, "restart"> },
  ): Promise<string> {
    const beganMs = performance.now();
    let copiedBytes = 0;
    let checksumDeadline = new Deadline(0);
    const onCheck = (bytes: number) => void (checksumDeadline = new Deadline(bytes / MIN_CHECKED_BYTES_PER_MS));
    const progressGuard: BackupGuard = async (signal) => {
      if (!checksumDeadline.isExpired) task.deadline.restart();
      const bytes = await measureBytes(this.#job(signal), [
        location.directory,
        ...(location.tablespaces?.values() ?? []),
      ]);
      if (bytes <= copiedBytes || signal.aborted) return;
      copiedBytes = bytes;
      task.deadline.restart();
      task.onProgress({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
    };
    const fetch = async (signal: AbortSignal): Promise<string> => {
      const label = await this.#fetch(this.#job(signal, task.warn), location, onCheck);
      await progressGuard(signal);
      await this.#job(signal).run(["find", location.directory, "!", "-type", "l", "-exec", "sync", "{}", "+"]);
      return label;
    };
    const guards = [progressGuard, await watchDataDisk(location.directory)];
    return runGuarded(task.signal, guards, fetch);
  }

  /** Checks the backup configuration. No failover depends on a backup, so all problems are only warnings. */
  async check(): Promise<EngineCheck[]> {
    const job = this.#job(AbortSignal.timeout(CHECK_TIMEOUT_MS));
    const facts = { job, server: this.#server, directory: this.#directory, variables: this.#variables };
    const tool = this.#server.backup_command === undefined ? this.#driver.tool.check(job) : [];
    return (await Promise.all([tool, evaluateRequirements(BACKUP_REQUIREMENTS, facts)])).flat();
  }

  async #makeInDirectory(
    directory: BackupDirectory,
    outerSignal: AbortSignal,
    { onProgress, warn }: BackupCallbacks,
  ): Promise<CompletedBackup> {
    const job = this.#job(outerSignal, warn);
    await directory.assertWritable(job).catch((error: Error) => {
      throw new Error(`${error.message}: ${CREATE_DIRECTORY_HINT}`);
    });
    // A backup that `backup_restore_command` unpacks has the operator's own format, so it is not compressed here.
    const isCompressed =
      this.#server.backup_compression === "zstd" && this.#server.backup_restore_command === undefined;
    if (isCompressed) await assertZstd(job);
    await directory.begin(job);
    // `backup_command` may compress, so the size of its output cannot be estimated.
    const isPlain = this.#server.backup_command === undefined;
    const expectedBytes = isPlain ? await measureDirectory(this.#server.data_directory, NOT_COPIED) : null;
    assertFreeSpace(directory.workPath, await readDiskSpace(job, directory.workPath), expectedBytes ?? 0);
    const spaceGuard: BackupGuard = async (signal) =>
      assertFreeSpace(directory.workPath, await readDiskSpace(this.#job(signal), directory.workPath), 0);
    const progressGuard: BackupGuard = async (signal) => {
      const bytes = await measureBytes(this.#job(signal), [directory.target]);
      if (!signal.aborted)
        onProgress({ bytes, totalBytes: expectedBytes === null ? null : Math.max(expectedBytes, bytes) });
    };
    const facts = await this.#describe(job);
    await runGuarded(outerSignal, [spaceGuard, progressGuard], (signal) =>
      this.#runTool(signal, directory.target, warn),
    );
    const manifest = { engine: this.#server.engine, consistentWallMs: Date.now(), ...facts };
    const label = await runGuarded(outerSignal, [spaceGuard], (signal) =>
      directory.complete(makeJob(this.#driver.runAs, signal, { isBackground: true }), { manifest, isCompressed }),
    );
    // The backup is complete, so no error from here on may fail it.
    const bytes = await directory.measure(job, label).catch(() => null);
    await this.#applyRetention(job, directory, label).catch((error: Error) =>
      warn(`server.backup_retention_ms was not applied: ${error.message}`),
    );
    return { label, bytes };
  }

  /**
   * Reads the server's version and settings for the manifest. A failure is only a warning, because `backup_command` may
   * be able to back up a server that cannot be queried.
   */
  async #describe(job: Job): Promise<BackupServerFacts> {
    const unknown = { version: null, systemId: null, gtids: null, serverOptions: [], keyPlugins: [] };
    const facts = await this.#driver.describe?.(job).catch((error: Error) => {
      if (!job.signal.aborted)
        job.warn(`the backup does not record the server's version and settings: ${error.message}`);
    });
    return facts ?? unknown;
  }

  async #applyRetention(job: Job, directory: BackupDirectory, newBackup: string): Promise<void> {
    const { backup_retention_ms: retentionMs } = this.#server;
    if (retentionMs === undefined) return;
    const kept = await deleteExpired(job, directory, { made: newBackup, fromWallMs: Date.now() - retentionMs });
    const starts = kept.flatMap(({ gtids, systemId }) => (gtids === null ? [] : [{ gtids, systemId }]));
    // The archive is pruned only if the GTIDs of every remaining backup are known. A backup with unknown GTIDs may need
    // the whole archive.
    if (starts.length === kept.length) await this.#driver.pruneArchive?.(job, directory.path, starts);
  }

  async #runTool(signal: AbortSignal, target: string, warn: Job["warn"]): Promise<CompletedBackup | void> {
    const job = makeJob(this.#driver.runAs, signal, { isBackground: true, warn });
    const { backup_command: command } = this.#server;
    const variables = { ...this.#variables, ...(target && { INTERREX_TARGET_DIRECTORY: target }) };
    let output = "";
    try {
      if (command === undefined) return await this.#driver.tool.backUp(job, target);
      await runScript(job, command, [], variables, (end) => ({ output } = end));
    } finally {
      extractWarnings(output).forEach((line) => warn(line));
      if (!signal.aborted) await this.#driver.examine?.(job, output);
    }
  }

  async #fetch(job: Job, location: RestoreDestination, onCheck: (bytes: number) => void): Promise<string> {
    const { backup_restore_command: command, backup_tool: name } = this.#server;
    const { restore } = this.#driver.tool;
    const variables = { PATH: this.#path, ...location.variables, INTERREX_TARGET_DIRECTORY: location.directory };
    if (this.#directory) {
      const backup = await this.#directory.latest(job);
      this.#directory.hold(job, backup);
      const unpackOptions = { script: command, variables, onCheck: () => onCheck(backup.bytes) };
      await this.#directory.unpack(job, backup, location.directory, unpackOptions);
      return backup.path;
    }
    if (command !== undefined) {
      await runRestoreCommand(job, command, [], variables);
      return "of backup_restore_command";
    }
    if (name !== "command" && restore) return restore(job, location);
    throw new Error("this host cannot restore its backups: set server.backup_restore_command");
  }

  get #path(): string {
    return `${this.#server.bin_directory}:${process.env["PATH"] ?? "/usr/bin:/bin"}`;
  }

  get #variables(): Record<string, string> {
    return { PATH: this.#path, ...this.#driver.variables };
  }

  #job(signal: AbortSignal, warn?: Job["warn"]): Job {
    return makeJob(this.#driver.runAs, signal, { warn });
  }
}

async function makeBackupDriver(server: ServerConfig, host: string, log: Logger): Promise<BackupDriver> {
  const { engine, backup_stanza: stanza = "", backup_config_file: configFile } = server;
  if (engine === "mariadb")
    return (await import("./binlog-drivers.ts")).mariadbBackups(buildBinlogOptions(server, host, log));
  if (engine === "mysql")
    return (await import("./binlog-drivers.ts")).mysqlBackups(buildBinlogOptions(server, host, log));
  return postgresBackups(buildPostgresOptions(server, host, log), {
    stanza,
    configFile,
    fullEveryMs: server.backup_full_every_ms,
  });
}
