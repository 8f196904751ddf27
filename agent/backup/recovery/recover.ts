/**
 * Recovers a backup to a point in time in a separate directory, with any engine's driver, and without disturbing the
 * host's own server. Spec: BACKUP-6
 */
import { existsSync, realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { formatCopyProgress } from "#shared/domain/copy-progress.ts";
import type { EngineName } from "#shared/domain/position.ts";
import {
  RECOVERY_CODES,
  type RecoveryResult,
  type RecoveryTask,
  type RestoreOutcome,
  type VerifyOutcome,
} from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../../config/config.ts";
import {
  type RecoveredServer,
  RecoveryFailure,
  type RecoveryPaths,
  type RecoveryPlan,
  type RecoveryRequest,
  type RecoverySource,
  type RecoveryWork,
  type RecoveryDriver,
} from "./driver.ts";
import { postgresRecovery } from "../postgres/recovery/driver.ts";
import { formatLastOutput } from "../../os/programs.ts";
import { measureBytes } from "../directory.ts";
import { type BackupGuard, runGuarded } from "../guards.ts";
import { makeJob, runScript, type Job } from "../../os/job.ts";
import { describeSpaceShortage, readDiskSpace } from "../space.ts";
import { RecoveryDirectory } from "./directory.ts";

export interface RecoveryOptions extends Omit<RecoveryRequest, "isScratch" | "onBackup">, RecoveryTask<AbortSignal> {
  source: RecoverySource;
  /** The server of this host's agent, even if it belongs to another dataservice. */
  neighbour: ServerConfig | null;
  directory: string;
  guards?: BackupGuard[];
}

type FinishRecovery<T> = (recovered: RecoveredServer, work: RecoveryWork, plan: RecoveryPlan) => Promise<T>;

const MIB = 1_024 * 1_024;
/** The memory that must remain available for everything else on the host. */
const SPARE_MEMORY_BYTES = 256 * MIB;
const MAX_NAMED_TABLES = 20;
const MAX_WARNINGS = 20;

/**
 * Recovers a backup, and leaves its server running. On failure it removes everything, and rejects with a
 * RecoveryFailure or the signal's reason.
 */
export function restoreTo(recovery: RecoveryOptions): Promise<RestoreOutcome> {
  return recover(recovery, false, async (recovered, { paths: { dataDirectory, logFile }, onProgress }) => {
    onProgress({ step: "finishing", detail: "" });
    return { ...(await recovered.keep()), dataDirectory, logFile };
  });
}

/** Recovers a backup, checks every table, and then removes the server and its files. */
export function recoverAndVerify(recovery: RecoveryOptions): Promise<VerifyOutcome> {
  return recover(recovery, true, async (recovered, { job, onProgress }, { backup, markVerified }) => {
    onProgress({ step: "checking", detail: "" });
    const { databases, tables, damaged } = await recovered.check();
    const [first] = damaged;
    if (first) {
      const names = [...new Set(damaged.map(({ name }) => name))];
      const more = names.length > MAX_NAMED_TABLES ? ` and ${names.length - MAX_NAMED_TABLES} more` : "";
      throw new RecoveryFailure(
        "damaged",
        `the restored backup ${backup.label} is damaged in ${names.slice(0, MAX_NAMED_TABLES).join(", ")}${more} (${first.detail})`,
        "check these on every member, keep the older backups, and make a new one from a sound server",
      );
    }
    await markVerified?.(job).catch((error: Error) =>
      job.warn(`the backup was not marked as proved: ${error.message}`),
    );
    onProgress({ step: "finishing", detail: "" });
    return { databases, tables };
  });
}

async function recover<T>(
  recovery: RecoveryOptions,
  isScratch: boolean,
  finish: FinishRecovery<T>,
): Promise<RecoveryResult & T> {
  const { source, neighbour, target, backup, timeline } = recovery;
  const beganMs = performance.now();
  const warnings = new Set<string>();
  const recoveryDirectory = new RecoveryDirectory(resolveRecoveryDirectory(recovery), source.runAs, isScratch);
  let plan: RecoveryPlan | undefined;
  let step = "";
  let label: string | undefined;
  const onProgress: RecoveryTask<AbortSignal>["onProgress"] = (progress) => {
    step = progress.step;
    recovery.onProgress({ ...progress, ...(label !== undefined && { backup: label }) });
  };
  const onBackup = (chosen: string): void => {
    label = chosen;
    onProgress({ step: "planning", detail: "" });
  };
  const watchDisk: BackupGuard = async (signal) => {
    if (plan) await assertDiskSpace(recoveryDirectory, makeJob(source.runAs, signal), 0);
  };
  const watchCopy: BackupGuard = async (signal) => {
    if (step !== "copying") return;
    const bytes = await measureBytes(makeJob(source.runAs, signal), [recoveryDirectory.directory]);
    const totalBytes = plan?.backup.bytes ? Math.max(plan.backup.bytes, bytes) : null;
    const detail = formatCopyProgress({ copiedBytes: bytes, totalBytes, leftMs: null });
    if (step === "copying" && !signal.aborted)
      onProgress({ step: "copying", detail, bytes, ...(totalBytes !== null && { totalBytes }) });
  };
  const work = async (signal: AbortSignal): Promise<RecoveryResult & T> => {
    const warn = (text: string) => void (warnings.size < MAX_WARNINGS && warnings.add(text));
    const job = neighbour
      ? withHighOomScore(makeJob(source.runAs, signal, { isBackground: true, warn }))
      : makeJob(source.runAs, signal, { warn });
    onProgress({ step: "planning", detail: "" });
    const paths = await recoveryDirectory.claim(signal);
    const driver = await loadRecoveryDriver(source.engine);
    plan = await driver(source, job, { target, backup, timeline, isScratch, onBackup });
    onBackup(plan.backup.label);
    await assertDiskSpace(recoveryDirectory, job, plan.diskBytes);
    assertMemory(plan.memoryBytes);
    recovery.onChosen?.(plan.backup);
    onProgress({ step: "copying", detail: "" });
    const recoveryWork: RecoveryWork = { job, paths, isScratch, onProgress, ...createServerRunners(paths, job) };
    const recovered = await plan.recover(recoveryWork);
    const result = await finish(recovered, recoveryWork, plan);
    if (!isScratch) await recoveryDirectory.finish(job);
    const { lastTransaction } = recovered;
    const tookMs = Math.round(performance.now() - beganMs);
    return { engine: source.engine, backup: plan.backup, lastTransaction, tookMs, warnings: [...warnings], ...result };
  };
  const notRemoved = (error: Error) => `${recoveryDirectory.directory} was not removed (${error.message})`;
  try {
    const result = await runGuarded(recovery.signal, [watchDisk, watchCopy, ...(recovery.guards ?? [])], work);
    if (isScratch) await recoveryDirectory.remove().catch((error: Error) => result.warnings.push(notRemoved(error)));
    return result;
  } catch (error) {
    const cleanupProblem = await recoveryDirectory.remove().then(() => "", notRemoved);
    if (recovery.signal.aborted && cleanupProblem === "") throw recovery.signal.reason;
    const { code, found, remedy } = classifyFailure(error as Error);
    throw new RecoveryFailure(code, [found, cleanupProblem].filter(Boolean).join("; "), remedy);
  }
}

/**
 * Classifies the error by its `code`. `instanceof` would not work, because the MariaDB and MySQL drivers are in a
 * bundle with its own copies of the classes.
 */
function classifyFailure(error: Error & Partial<RecoveryFailure>) {
  const otherwise = /No space left on device|Disk quota exceeded/.test(error.message) ? "no-space" : "tool-failed";
  const code = RECOVERY_CODES.find((each) => each === error.code) ?? otherwise;
  return { code, found: error.found ?? error.message, remedy: error.remedy ?? "" };
}

/**
 * Resolves the directory's symbolic links, and rejects it if it overlaps the member's data or the backups. The agent
 * would take a server inside the member's data directory for its own, and a rebuild would delete the recovered data.
 */
function resolveRecoveryDirectory({ directory, neighbour, source }: RecoveryOptions): string {
  const real = resolveLinks(directory);
  const isInside = (inner: string, outer: string) => join(inner, "/").startsWith(join(outer, "/"));
  for (const used of [neighbour?.data_directory, source.backupDirectory]) {
    if (used === undefined) continue;
    // Hung storage must not stall the agent, so the links in `backup_directory` are not resolved.
    const other = used === source.backupDirectory ? used : resolveLinks(used);
    if (isInside(real, other) || isInside(other, real))
      throw new RecoveryFailure("wrong-directory", `${directory} overlaps ${used}`, "name a directory apart from it");
  }
  if (/\p{Cc}/u.test(real))
    throw new RecoveryFailure("wrong-directory", `${directory} has a control character in its name`, "name another");
  return real;
}

function resolveLinks(path: string): string {
  return existsSync(path) ? realpathSync(path) : join(resolveLinks(dirname(path)), basename(path));
}

async function assertDiskSpace({ directory }: RecoveryDirectory, job: Job, bytes: number): Promise<void> {
  const found = describeSpaceShortage(directory, await readDiskSpace(job, directory), bytes);
  if (found === null) return;
  throw new RecoveryFailure("no-space", found, "choose a larger disk by --into, or by server.backup_verify_directory");
}

function assertMemory(bytes: number): void {
  // `availableMemory` also respects a container's limit.
  const available = process.availableMemory();
  const needed = bytes + SPARE_MEMORY_BYTES;
  if (available >= needed) return;
  const found = `this host has ${Math.floor(available / MIB)} MiB of memory available, and needs ${Math.ceil(needed / MIB)}`;
  throw new RecoveryFailure("no-memory", found, "free some, or use another host");
}

/** Wraps a job so that the OOM killer ends its programs first. */
function withHighOomScore(job: Job): Job {
  const first = 'echo 1000 >/proc/self/oom_score_adj; exec "$@"';
  return {
    ...job,
    run: (args, ...rest) =>
      job.run(["sh", "-c", first, "sh", ...args], ...rest).catch((error: Error) => {
        throw job.signal.aborted ? error : new Error(error.message.replace(/^sh/, () => basename(args[0])));
      }),
  };
}

function createServerRunners(
  { logFile }: RecoveryPaths,
  job: Job,
): Pick<RecoveryWork, "runServer" | "startDetachedServer"> {
  const logged = 'exec "$@" </dev/null >>"$0" 2>&1';
  return {
    runServer: async (args) => {
      const how = await job.run(["sh", "-c", logged, logFile, ...args]).then(
        () => "exit status 0",
        (error: Error) => error.message.replace(/^sh: /, ""),
      );
      return formatLastOutput({ how, output: await job.run(["tail", "-n", "20", logFile]).catch(() => "") });
    },
    startDetachedServer: async (args) => {
      // The script waits for the echoed line, which shows that the server has left the process group. That group is
      // killed when the script ends.
      await runScript(job, `{ setsid sh -c 'echo; ${logged}' "$@" & } 2>/dev/null | read -r _`, [logFile, ...args]);
    },
  };
}

async function loadRecoveryDriver(engine: EngineName): Promise<RecoveryDriver> {
  if (engine === "postgres") return postgresRecovery;
  const { mariadbRecovery, mysqlRecovery } = await import("../binlog-drivers.ts");
  return engine === "mariadb" ? mariadbRecovery : mysqlRecovery;
}
