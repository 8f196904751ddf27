/** Recovers a MariaDB or MySQL backup to a point in time. */
import { freemem } from "node:os";
import { basename } from "node:path";
import { formatRecoveryTime, type RecoveryTarget } from "#shared/domain/recovery.ts";
import { openBackups } from "../../bucket.ts";
import type { BackupDirectory, StoredBackup } from "../../directory.ts";
import { runScript } from "../../../os/job.ts";
import {
  type RecoveredServer,
  type RecoveryDriver,
  RecoveryFailure,
  type RecoverySource,
  type RecoveryWork,
} from "../../recovery/driver.ts";
import { Archive } from "../archive/read.ts";
import { columnText } from "../../../engine/binlog/connection/connection.ts";
import {
  type EmptiedTable,
  findEmptiedTables,
  formatNameList,
  formatTablesWith,
  formatVolatileWarning,
  whyUnreadable,
} from "../../../engine/binlog/rebuild/tables.ts";
import { buildAdvice, type IncompleteTables } from "./advice.ts";
import { checkTables } from "./check.ts";
import type { RecoveryDialect, ServerInstallation } from "./dialect.ts";
import { IGNORE_TABLE_HINT, findInstallation, RECOVERY_GROUP } from "./options.ts";
import { chooseBackup, describeRecoverable, explainUnreachable } from "./plan.ts";
import { waitForArchiveCatchUp } from "./primary.ts";
import { formatGtids, replay } from "./replay.ts";
import { RecoveryServer, type ServerSizes } from "./server.ts";

const MIB = 2 ** 20;
/** If the archive's end is older than this, the archive is assumed to be no longer written, and the recovery warns. */
const FRESH_MS = 5 * 60_000;
/**
 * A backup made by an operator's command may contain these files. They would give the recovered server the identity or
 * the settings of the member that was backed up.
 */
const MEMBER_FILES = "auto.cnf mysqld-auto.cnf interrex.json master.info multi-master.info relay-log.info";

interface RecoveryContext {
  dialect: RecoveryDialect;
  source: RecoverySource;
  software: ServerInstallation;
  directory: BackupDirectory;
  backup: StoredBackup;
  archive: Archive;
  target: RecoveryTarget;
  sizes: ServerSizes;
}

export function binlogRecovery(dialect: RecoveryDialect): RecoveryDriver {
  return async (source, job, request) => {
    const { backupDirectory, runAs } = source;
    if (backupDirectory === undefined) {
      const problem = "backups in a repository of backup_command's own have no archive";
      throw new RecoveryFailure("invalid-configuration", problem, "set server.backup_directory, or give --from");
    }
    const directory = openBackups(backupDirectory, "");
    const all = await directory.list(job);
    if (all.length === 0)
      throw new RecoveryFailure("no-backup", `${backupDirectory} holds no backup`, "mount it, or make one");
    const archive = new Archive({ engine: dialect.engine, backupDirectory, runAs }, job.signal);
    const { backup, log } = await chooseBackup(all, archive, request);
    request.onBackup?.(backup.path);
    directory.hold(job, backup);
    if (source.member && request.target === "latest" && !request.isScratch)
      await waitForArchiveCatchUp(source.member, job, archive, backup);
    const software = await findInstallation(dialect, source, job, backup.manifest?.serverOptions ?? []);
    assertVersion(backup, software);
    const sizes = computeSizes(backup, request.isScratch);
    const relayBytes = 2 * (log?.files ?? []).reduce((most, { bytes }) => Math.max(most, bytes), 0);
    const { target } = request;
    return {
      backup: { label: backup.path, consistentWallMs: backup.consistentWallMs, bytes: backup.bytes },
      diskBytes: backup.bytes + sizes.redoBytes + relayBytes,
      memoryBytes: dialect.baseBytes + sizes.poolBytes,
      recover: (work) => recover({ dialect, source, software, directory, backup, archive, target, sizes }, work),
      markVerified: (markJob) => directory.markVerified(markJob, backup),
    };
  };
}

function computeSizes({ bytes }: StoredBackup, isScratch: boolean): ServerSizes {
  const clampMib = (least: number, wanted: number, most: number) =>
    Math.max(least, Math.min(Math.floor(wanted / MIB / least) * least, most)) * MIB;
  return {
    poolBytes: clampMib(128, isScratch ? 0 : Math.min(bytes, freemem() / 4), 1_024),
    redoBytes: clampMib(32, bytes / 10, 1_024),
  };
}

/**
 * Checks the version before anything is copied. A server of another release series would upgrade the data or refuse it.
 */
function assertVersion({ manifest }: StoredBackup, { version, binDirectory }: ServerInstallation): void {
  const [backupVersion, installed] = [manifest?.version, version].map((text) => /^\d+\.\d+/.exec(text ?? "")?.[0]);
  if (backupVersion === undefined || installed === undefined || backupVersion === installed) return;
  const problem = `the backup is of version ${backupVersion}, and the server in ${binDirectory} of ${installed}`;
  throw new RecoveryFailure("not-installed", problem, `install ${backupVersion}, and name it with --bin-directory`);
}

async function recover(recovery: RecoveryContext, work: RecoveryWork): Promise<RecoveredServer> {
  const { dialect, source, software, directory, backup, sizes } = recovery;
  const { job, paths, isScratch } = work;
  const variables = { PATH: `${software.binDirectory}:${process.env["PATH"] ?? "/usr/bin:/bin"}` };
  await directory.unpack(job, backup, paths.dataDirectory, { script: source.unpackCommand, variables, isScratch });
  work.onProgress({ step: "replaying", detail: "starting the server" });
  await runScript(job, `cd "$1" && rm -f ${MEMBER_FILES}`, [paths.dataDirectory]);
  const isClone = (await runScript(job, 'test ! -d "$1/#clone" || echo yes', [paths.dataDirectory])) !== "";
  const { options, gtids } = await dialect.prepare(work, software);
  const server = new RecoveryServer(dialect, work, software);
  await server.configure(options, sizes, software.overrides);
  await server.start().catch((error: Error) => {
    throw toKeyringFailure(backup, error.message) ?? error;
  });
  // A clone of a replica contains the replica's source settings, including the password.
  for (const sql of ["RESET REPLICA ALL", ...dialect.becomeReplica(gtids)]) await server.query(sql);
  const emptied = await findEmptiedTables((sql) => server.query(sql), dialect.engine, isClone);
  await checkIncompleteTables(server, recovery, emptied);
  const end = await replayTo(recovery, server, emptied);
  const prepared = await server.query("XA RECOVER");
  return {
    lastTransaction: end.last,
    check: () => checkTables(server),
    keep: async () => {
      const incomplete = await listIncompleteTables(server, software, emptied, isClone);
      await server.restartDetached();
      const position = await server.position().finally(() => server.close());
      if (!dialect.isSame(position, end.gtids)) {
        const problem = `after its restart the server is at ${formatGtids(position)}, and not at ${formatGtids(end.gtids)}`;
        throw new RecoveryFailure("ended-early", problem, "try another disk");
      }
      if (prepared.length > 0)
        job.warn(
          `XA transactions were prepared and not committed at that time (${prepared.length}). They hold their locks: XA RECOVER lists them`,
        );
      return { socket: server.files.socket, advice: await buildAdvice(server, source, incomplete) };
    },
  };
}

/**
 * Checks for tables whose rows the backup does not contain, or that cannot be decrypted. Interrex 0.3 accepted backups
 * that lacked the rows of some tables. Such a backup fails a verification, but a recovery only warns and recovers the
 * other tables.
 */
async function checkIncompleteTables(
  server: RecoveryServer,
  { software, backup }: RecoveryContext,
  emptied: EmptiedTable[],
): Promise<void> {
  const { job, isScratch } = server.work;
  const ignored = ignoredTables(software);
  if (ignored.length > 0)
    job.warn(`${formatNameList(ignored)} got no changes after the backup, as ${RECOVERY_GROUP} says`);
  const wanted = emptied.filter(({ name }) => !ignored.includes(name));
  const lost = formatTablesWith("lost", wanted);
  if (lost.length > 0) {
    const problem = `the backup lacks the rows of ${formatNameList(lost)}`;
    if (isScratch) throw new RecoveryFailure("damaged", problem, IGNORE_TABLE_HINT);
    job.warn(problem);
  }
  const volatile = formatVolatileWarning(wanted);
  if (volatile !== null) job.warn(volatile);
  if (server.dialect.engine !== "mysql" || backup.manifest?.keyPlugins.length === 0) return;
  // The encrypted tables are read as a test, because MySQL starts even without their master key unless the redo log
  // needs it.
  const failure = toKeyringFailure(backup, (await whyUnreadable((sql) => server.query(sql), ignored)) ?? "");
  if (failure) throw failure;
}

/**
 * Lists the tables whose rows are missing. This includes tables that were converted to another engine after the backup.
 */
async function listIncompleteTables(
  server: RecoveryServer,
  software: ServerInstallation,
  emptied: EmptiedTable[],
  isClone: boolean,
): Promise<IncompleteTables> {
  const now =
    emptied.length === 0 ? [] : await findEmptiedTables((sql) => server.query(sql), server.dialect.engine, isClone);
  const unchanged = new Set(now.map(({ name }) => name));
  const converted = emptied.map(({ name }) => name).filter((name) => !unchanged.has(name));
  return {
    engines: [...new Set(emptied.map(({ engine }) => engine))],
    tables: [...converted, ...ignoredTables(software)],
  };
}

function ignoredTables({ overrides }: ServerInstallation): string[] {
  return overrides.filter(([name]) => name === "replicate-ignore-table").map(([, table]) => table);
}

/**
 * Returns a failure if the server's message is about a missing master key, and otherwise null. Each MySQL server has
 * its own master keys, so this is a problem of this host's configuration, not of the backup.
 */
function toKeyringFailure({ path }: StoredBackup, serverMessage: string): RecoveryFailure | null {
  if (!/keyring|master key/i.test(serverMessage)) return null;
  const backupHost = basename(path).replace(/^.*?Z-/, "");
  return new RecoveryFailure(
    "invalid-configuration",
    `the backup has encrypted tables, and this host's keyring lacks the master key of '${backupHost}'`,
    `use that host, as \`datasource ${backupHost} verify\` does; or give a spare host a copy of its keyring`,
  );
}

/**
 * Replays the archive up to the target. The replay is planned again here, because the running server reports the
 * backup's exact position and system id.
 */
async function replayTo(
  { dialect, backup, archive, target }: RecoveryContext,
  server: RecoveryServer,
  emptied: EmptiedTable[],
) {
  const { job } = server.work;
  const gtids = await server.position();
  const [service] = await server.query("SELECT CAST(id AS CHAR) AS id FROM interrex.service");
  const replayPlan = await archive.plan({ gtids, systemId: columnText(service?.["id"]) });
  const { completeToWallMs: endWallMs } = replayPlan;
  const problem = explainUnreachable(replayPlan, target);
  if (problem !== null)
    throw new RecoveryFailure(
      "not-recoverable",
      problem,
      describeRecoverable([[backup.consistentWallMs, endWallMs ?? 0]]),
    );
  if (target === "latest") {
    if (endWallMs === null) job.warn(`nothing after the backup is recovered: ${replayPlan.gap}`);
    else if (Date.now() - endWallMs > FRESH_MS)
      job.warn(`the archive has nothing after ${formatRecoveryTime(endWallMs)}`);
    return replay(server, { archive, files: replayPlan.files, gtids, untilWallMs: undefined, emptied });
  }
  const untilWallMs = dialect.precisionMs === 0 ? target : target - (target % dialect.precisionMs);
  if (untilWallMs < target)
    job.warn(`the binary log has whole seconds, so its replay ends before ${formatRecoveryTime(untilWallMs)}`);
  // The replay ends with the first file that is complete up to the target. The transactions in later files were
  // committed after the target, whatever timestamps they carry.
  const needed = replayPlan.files.findIndex(({ completeToWallMs }) => completeToWallMs >= target);
  const files = needed === -1 ? replayPlan.files : replayPlan.files.slice(0, needed + 1);
  return replay(server, { archive, files, gtids, untilWallMs, emptied });
}
