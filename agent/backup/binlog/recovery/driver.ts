/** Recovers a MariaDB or MySQL backup to a point in time. */
import { freemem } from "node:os";
import { basename } from "node:path";
import { momentText, type RecoveryTarget } from "#shared/domain/recovery.ts";
import { BackupDirectory, type StoredBackup } from "../../directory.ts";
import { runScript } from "../../../os/job.ts";
import {
  type Recovered,
  type RecoveryDriver,
  RecoveryFailure,
  type RecoverySource,
  type RecoveryWork,
} from "../../recovery/driver.ts";
import { Archive } from "../archive/read.ts";
import { textOf } from "../../../engine/binlog/connection/connection.ts";
import {
  type EmptiedTable,
  emptiedTables,
  named,
  tablesWith,
  volatileText,
  whyUnreadable,
} from "../../../engine/binlog/rebuild/tables.ts";
import { adviceOf, type Lacking } from "./advice.ts";
import { checkTables } from "./check.ts";
import type { RecoveryDialect, Software } from "./dialect.ts";
import { DO_WITHOUT, findSoftware, OWN_GROUP } from "./options.ts";
import { choose, recoverable, whyNot } from "./plan.ts";
import { untilArchivedNow } from "./primary.ts";
import { oneLine, replay } from "./replay.ts";
import { RecoveryServer, type Sizes } from "./server.ts";

const MIB = 2 ** 20;
/** If the archive ends longer ago than this, it is no longer being written, and the recovery warns. */
const FRESH_MS = 5 * 60_000;
/**
 * A backup made by an operator's command may contain these files. They would give the recovered server the identity or
 * the settings of the member that was backed up.
 */
const MEMBERS_FILES = "auto.cnf mysqld-auto.cnf interrex.json master.info multi-master.info relay-log.info";

interface Recovery {
  dialect: RecoveryDialect;
  source: RecoverySource;
  software: Software;
  directory: BackupDirectory;
  backup: StoredBackup;
  archive: Archive;
  target: RecoveryTarget;
  sizes: Sizes;
}

export function binlogRecovery(dialect: RecoveryDialect): RecoveryDriver {
  return async (source, job, request) => {
    const { backupDirectory, runAs } = source;
    if (backupDirectory === undefined) {
      const found = "backups in a repository of backup_command's own have no archive";
      throw new RecoveryFailure("invalid-configuration", found, "set server.backup_directory, or give --from");
    }
    const directory = new BackupDirectory(backupDirectory, "");
    const all = await directory.list(job);
    if (all.length === 0)
      throw new RecoveryFailure("no-backup", `${backupDirectory} holds no backup`, "mount it, or make one");
    const archive = new Archive({ engine: dialect.engine, backupDirectory, runAs }, job.signal);
    const { backup, log } = await choose(all, archive, request);
    request.onBackup?.(backup.path);
    directory.hold(job, backup);
    if (source.member && request.target === "latest" && !request.isScratch)
      await untilArchivedNow(source.member, job, archive, backup);
    const software = await findSoftware(dialect, source, job, backup.manifest?.serverOptions ?? []);
    assertVersion(backup, software);
    const sizes = sizesOf(backup, request.isScratch);
    const relayBytes = 2 * (log?.files ?? []).reduce((most, { bytes }) => Math.max(most, bytes), 0);
    const { target } = request;
    return {
      backup: { label: backup.path, consistentWallMs: backup.consistentWallMs, bytes: backup.bytes },
      diskBytes: backup.bytes + sizes.redoBytes + relayBytes,
      memoryBytes: dialect.baseBytes + sizes.poolBytes,
      recover: (work) => recover({ dialect, source, software, directory, backup, archive, target, sizes }, work),
      markProved: (marking) => directory.markProved(marking, backup),
    };
  };
}

function sizesOf({ bytes }: StoredBackup, isScratch: boolean): Sizes {
  const between = (least: number, wanted: number, most: number) =>
    Math.max(least, Math.min(Math.floor(wanted / MIB / least) * least, most)) * MIB;
  return {
    poolBytes: between(128, isScratch ? 0 : Math.min(bytes, freemem() / 4), 1_024),
    redoBytes: between(32, bytes / 10, 1_024),
  };
}

/**
 * Checks the version before anything is copied. A server of another release series would upgrade the data or refuse it.
 */
function assertVersion({ manifest }: StoredBackup, { version, binDirectory }: Software): void {
  const [made, installed] = [manifest?.version, version].map((text) => /^\d+\.\d+/.exec(text ?? "")?.[0]);
  if (made === undefined || installed === undefined || made === installed) return;
  const found = `the backup is of version ${made}, and the server in ${binDirectory} of ${installed}`;
  throw new RecoveryFailure("not-installed", found, `install ${made}, and name it with --bin-directory`);
}

async function recover(recovery: Recovery, work: RecoveryWork): Promise<Recovered> {
  const { dialect, source, software, directory, backup, sizes } = recovery;
  const { job, place, isScratch } = work;
  const variables = { PATH: `${software.binDirectory}:${process.env["PATH"] ?? "/usr/bin:/bin"}` };
  await directory.unpack(job, backup, place.dataDirectory, { script: source.unpackCommand, variables, isScratch });
  work.onProgress({ step: "replaying", detail: "starting the server" });
  await runScript(job, `cd "$1" && rm -f ${MEMBERS_FILES}`, [place.dataDirectory]);
  const isClone = (await runScript(job, 'test ! -d "$1/#clone" || echo yes', [place.dataDirectory])) !== "";
  const { options, gtids } = await dialect.prepare(work, software);
  const server = new RecoveryServer(dialect, work, software);
  await server.configure(options, sizes, software.overrides);
  await server.start().catch((error: Error) => {
    throw lackOfKeyring(backup, error.message) ?? error;
  });
  // A clone of a replica contains the replica's source settings, including the password.
  for (const sql of ["RESET REPLICA ALL", ...dialect.becomeReplica(gtids)]) await server.ask(sql);
  const emptied = await emptiedTables((sql) => server.ask(sql), dialect.engine, isClone);
  await judgeTables(server, recovery, emptied);
  const end = await replayTo(recovery, server, emptied);
  const prepared = await server.ask("XA RECOVER");
  return {
    lastTransaction: end.last,
    check: () => checkTables(server),
    keep: async () => {
      const lacking = await lackingIn(server, software, emptied, isClone);
      await server.leave();
      const position = await server.position().finally(() => server.close());
      if (!dialect.isSame(position, end.gtids)) {
        const found = `after its restart the server is at ${oneLine(position)}, and not at ${oneLine(end.gtids)}`;
        throw new RecoveryFailure("ended-early", found, "try another disk");
      }
      if (prepared.length > 0)
        job.warn(
          `XA transactions were prepared and not committed at that time (${prepared.length}). They hold their locks: XA RECOVER lists them`,
        );
      return { socket: server.files.socket, advice: await adviceOf(server, source, lacking) };
    },
  };
}

/**
 * Checks for tables whose rows the backup does not contain, or that cannot be decrypted. Version 0.3 accepted backups
 * without the rows of some tables. Such a backup fails a verification, but a recovery only warns and recovers the other
 * tables.
 */
async function judgeTables(
  server: RecoveryServer,
  { software, backup }: Recovery,
  emptied: EmptiedTable[],
): Promise<void> {
  const { job, isScratch } = server.work;
  const ignored = ignoredTables(software);
  if (ignored.length > 0) job.warn(`${named(ignored)} got no changes after the backup, as ${OWN_GROUP} says`);
  const wanted = emptied.filter(({ name }) => !ignored.includes(name));
  const lost = tablesWith("lost", wanted);
  if (lost.length > 0) {
    const found = `the backup lacks the rows of ${named(lost)}`;
    if (isScratch) throw new RecoveryFailure("damaged", found, DO_WITHOUT);
    job.warn(found);
  }
  const volatile = volatileText(wanted);
  if (volatile !== null) job.warn(volatile);
  if (server.dialect.engine !== "mysql" || backup.manifest?.keyPlugins.length === 0) return;
  // MySQL starts without a master key as long as the redo log does not need it, so the tables must be tried.
  const failure = lackOfKeyring(backup, (await whyUnreadable((sql) => server.ask(sql), ignored)) ?? "");
  if (failure) throw failure;
}

/**
 * Lists the tables whose rows are missing. This includes tables that were converted to another engine after the backup.
 */
async function lackingIn(
  server: RecoveryServer,
  software: Software,
  emptied: EmptiedTable[],
  isClone: boolean,
): Promise<Lacking> {
  const now = emptied.length === 0 ? [] : await emptiedTables((sql) => server.ask(sql), server.dialect.engine, isClone);
  const unchanged = new Set(now.map(({ name }) => name));
  const converted = emptied.map(({ name }) => name).filter((name) => !unchanged.has(name));
  return {
    engines: [...new Set(emptied.map(({ engine }) => engine))],
    tables: [...converted, ...ignoredTables(software)],
  };
}

function ignoredTables({ overrides }: Software): string[] {
  return overrides.filter(([name]) => name === "replicate-ignore-table").map(([, table]) => table);
}

/**
 * Returns a failure if the server's message is about a missing master key, and otherwise null. Each MySQL server has
 * its own master keys, so this is a problem of this host's configuration, not of the backup.
 */
function lackOfKeyring({ path }: StoredBackup, said: string): RecoveryFailure | null {
  if (!/keyring|master key/i.test(said)) return null;
  const maker = basename(path).replace(/^.*?Z-/, "");
  return new RecoveryFailure(
    "invalid-configuration",
    `the backup has encrypted tables, and this host's keyring lacks the master key of '${maker}'`,
    `use that host, as \`datasource ${maker} verify\` does; or give a spare host a copy of its keyring`,
  );
}

/**
 * Replays the archive up to the target. The replay is planned again here, because the running server reports the
 * backup's exact position and system id.
 */
async function replayTo(
  { dialect, backup, archive, target }: Recovery,
  server: RecoveryServer,
  emptied: EmptiedTable[],
) {
  const { job } = server.work;
  const gtids = await server.position();
  const [service] = await server.ask("SELECT CAST(id AS CHAR) AS id FROM interrex.service");
  const log = await archive.plan({ gtids, systemId: textOf(service?.["id"]) });
  const { completeToWallMs: endWallMs } = log;
  const found = whyNot(log, target);
  if (found !== null)
    throw new RecoveryFailure("not-recoverable", found, recoverable([[backup.consistentWallMs, endWallMs ?? 0]]));
  if (target === "latest") {
    if (endWallMs === null) job.warn(`nothing after the backup is recovered: ${log.gap}`);
    else if (Date.now() - endWallMs > FRESH_MS) job.warn(`the archive has nothing after ${momentText(endWallMs)}`);
    return replay(server, { archive, files: log.files, gtids, untilWallMs: undefined, emptied });
  }
  const untilWallMs = dialect.precisionMs === 0 ? target : target - (target % dialect.precisionMs);
  if (untilWallMs < target)
    job.warn(`the binary log has whole seconds, so its replay ends before ${momentText(untilWallMs)}`);
  // The transactions in later files were committed after the target, whatever timestamps they carry.
  const needed = log.files.findIndex(({ completeToWallMs }) => completeToWallMs >= target);
  const files = needed === -1 ? log.files : log.files.slice(0, needed + 1);
  return replay(server, { archive, files, gtids, untilWallMs, emptied });
}
