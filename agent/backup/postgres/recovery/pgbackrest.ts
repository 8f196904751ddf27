/** Plans a recovery from pgBackRest's repositories, whose archive can be listed beforehand. */
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { formatRecoveryTime } from "#shared/domain/recovery.ts";
import { runScript, type Job } from "../../../os/job.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import {
  type RecoveryDriver,
  RecoveryFailure,
  type RecoveryRequest,
  type RecoverySource,
} from "../../recovery/driver.ts";
import type { CountedRecords } from "../last-commit.ts";
import { type BackupReach, type ArchiveReach, computeArchiveReach } from "../reach.ts";
import {
  type PgbackrestInfo,
  isSameCluster,
  pgbackrestCommand,
  readInfo,
  type PgbackrestStanza,
  restoreStored,
  type PgbackrestBackup,
  usableBackups,
} from "../repository.ts";
import { REPLAY_DIRECTORY } from "./fetch.ts";
import { TABLESPACES } from "./prepare.ts";
import { archiveNow, archiveLastPrimarySegment } from "./primary.ts";
import { estimateMemory, recoverCopy } from "./recovered.ts";
import { ARCHIVE_NOW_HINT } from "./replay.ts";
import { findPrograms } from "./server.ts";
import type { RecoveryWindow } from "#shared/domain/messages.ts";

/**
 * The disk space to allow for WAL that stays on disk after it was replayed. More is needed if checkpoints are far
 * apart, so free space is also monitored during the replay.
 */
export const WAL_BYTES = 256 * 1_024 * 1_024;
const MAX_NAMED_WINDOWS = 5;
/** pgBackRest's codes for a wrong checksum, a wrong format and a missing file. */
const BAD_FILE = /ERROR: \[0(?:26|29|55)\]/;

export const planWithPgbackrest: RecoveryDriver = async (source, job, request) => {
  const { target } = request;
  const repository = { stanza: source.stanza ?? "", configFile: source.toolConfig };
  await runScript(job, "command -v pgbackrest", []).catch(() => {
    throw new RecoveryFailure("not-installed", "pgbackrest is not installed", "install the package of that name");
  });
  const primarySegment = target === "latest" ? await archiveLastPrimarySegment(source, job, request) : null;
  const ownTimeline = await readMemberTimeline(source);
  const find = () => chooseBackup(job, repository, request, ownTimeline);
  const { reach, timeline } = await find().catch(async (error: unknown) => {
    if (!(error instanceof NotArchivedYet)) throw error;
    const outcome = await archiveNow(source, job, request);
    if (outcome?.isArchived) return find();
    const remedy = "this host's server has the rest, and cannot archive it: `rex ls` and its error log say why";
    throw outcome ? new RecoveryFailure("not-recoverable", error.found, remedy) : error;
  });
  const { backup, lastSegment } = reach;
  const programs = await findPrograms(job, Number.parseInt(backup.cluster.version, 10), source.binDirectory);
  return {
    backup: { label: backup.label, consistentWallMs: backup.stopWallMs, bytes: backup.sizeBytes },
    diskBytes: backup.sizeBytes + WAL_BYTES,
    memoryBytes: estimateMemory(request.isScratch),
    recover: async (work) => {
      const { directory, dataDirectory } = work.paths;
      // The recovery uses its own spool and lock paths. By default it would use the member's spool, which the member's
      // asynchronous archive-get needs, and which a restore empties.
      const privatePathArgs = ["spool", "lock"].map(
        (name) => `--${name}-path=${join(directory, REPLAY_DIRECTORY, name)}`,
      );
      const args = [
        "--type=none",
        `--tablespace-map-all=${join(directory, TABLESPACES)}`,
        "--log-level-file=off",
        ...privatePathArgs,
      ];
      const copy = async () => {
        await restoreStored(work.job, repository, { backup, directory: dataDirectory, words: args }).catch(
          (error: Error) => {
            if (!BAD_FILE.test(error.message)) throw error;
            throw new RecoveryFailure(
              "damaged",
              `backup ${backup.label} has a damaged file (${error.message})`,
              "make a new backup, or name an older one by --backup",
            );
          },
        );
        return programs;
      };
      const get = [
        ...pgbackrestCommand(repository),
        `--pg1-path=${dataDirectory}`,
        "--reset-pg1-host",
        "--no-archive-async",
      ];
      const command = `${get.map(shellQuote).join(" ").replaceAll("%", "%%")} --log-level-console=warn archive-get %f %p`;
      return recoverCopy(source, work, {
        copy,
        planRoute: () => ({ target, command, timeline, lastSegment, primarySegment }),
      });
    },
  };
};

/**
 * Reads the member's timeline from the names of its WAL segments. History files are not used, because a replica also
 * keeps those that it has only seen in the archive.
 */
async function readMemberTimeline({ member }: RecoverySource): Promise<number | undefined> {
  const names = member ? await readdir(join(member.data_directory, "pg_wal")).catch(() => []) : [];
  const last = names
    .filter((name) => /^[0-9A-F]{24}$/.test(name))
    .toSorted()
    .at(-1);
  return last === undefined ? undefined : Number.parseInt(last.slice(0, 8), 16);
}

class NotArchivedYet extends RecoveryFailure {}

async function chooseBackup(
  job: Job,
  repository: PgbackrestStanza,
  request: RecoveryRequest,
  ownTimeline: number | undefined,
): Promise<{ reach: BackupReach; timeline: number }> {
  const { target, backup: label, timeline } = request;
  const info = await readInfo(job, repository).catch((error: Error) => {
    throw new RecoveryFailure("invalid-configuration", error.message, "check pgBackRest's configuration, and --stanza");
  });
  const backups = listCandidates(job, info, repository, request);
  const computeReach = (counted: CountedRecords) =>
    computeArchiveReach(job, repository, { info, backups, timeline, ownTimeline, counted }).catch((error: Error) => {
      if (/: install \w+, which|\| install \w+, which/.test(error.message))
        throw new RecoveryFailure("not-installed", error.message, "");
      throw error;
    });
  const archiveReach = await computeReach("ends");
  if (archiveReach.doubt !== null)
    throw new RecoveryFailure("not-recoverable", archiveReach.doubt, "name the dataservice's timeline with --timeline");
  const isWanted = ({ backup }: BackupReach) => (label ?? backup.label) === backup.label;
  if (target === "latest")
    return { reach: chooseForLatest(job, archiveReach, backups, request), timeline: archiveReach.timeline };
  const reachesTarget = (reach: BackupReach) =>
    isWanted(reach) && isSpan(reach.window) && reach.window.fromWallMs <= target && target <= reach.window.toWallMs;
  // On an idle server, a checkpoint or a restore point shows that the archive is complete up to the target.
  const reach =
    archiveReach.reaches.findLast(reachesTarget) ?? (await computeReach("any")).reaches.findLast(reachesTarget);
  if (reach) return { reach, timeline: archiveReach.timeline };
  const before = archiveReach.reaches.findLast((each) => isWanted(each) && each.backup.stopWallMs < target);
  const unreached = `${formatRecoveryTime(target)} cannot be recovered`;
  if (!before)
    throw new RecoveryFailure(
      "not-recoverable",
      `${unreached}: no usable backup has ended before it`,
      describeWindows(archiveReach),
    );
  if (before.missing !== null)
    throw new RecoveryFailure(
      "not-recoverable",
      `${unreached}: the archive lacks ${before.missing}`,
      describeWindows(archiveReach),
    );
  throw new NotArchivedYet(
    "not-recoverable",
    `${unreached}: the archive ends before it, with ${before.lastSegment}`,
    `${describeWindows(archiveReach)}. \`--to latest\` takes all that is archived. To have the rest archived, ${ARCHIVE_NOW_HINT}`,
  );
}

/**
 * Lists the candidate backups, which are all of one cluster. A time before a major upgrade needs the backups of the old
 * cluster.
 */
function listCandidates(
  job: Job,
  info: PgbackrestInfo,
  { stanza }: PgbackrestStanza,
  { target, backup: label }: RecoveryRequest,
): PgbackrestBackup[] {
  const faults = info.repos.flatMap(({ repo, fault }) => (fault === null ? [] : [`repo${repo}: ${fault}`]));
  for (const fault of faults) job.warn(`pgBackRest cannot use ${fault}`);
  const named = info.backups.find((backup) => backup.label === label);
  if (label !== undefined && !named)
    throw new RecoveryFailure("no-backup", `stanza ${stanza} has no backup ${label}`, "`pgbackrest info` lists them");
  const earlier = info.backups.filter(({ stopWallMs }) => target === "latest" || stopWallMs < target);
  const last = named ?? earlier.at(-1);
  if (last?.isDamaged)
    job.warn(`backup ${last.label} holds pages with wrong checksums${named ? "" : ", and was passed over"}`);
  const cluster = named?.cluster ?? (target === "latest" ? null : (last?.cluster ?? null));
  const usable = usableBackups(info, cluster);
  const backups = info.backups.filter(
    (backup) => usable.includes(backup) || (backup.label === label && isSameCluster(backup.cluster, cluster)),
  );
  if (backups.length > 0) return backups;
  const why = info.backups.length > 0 ? ["each is damaged, or from before an upgrade"] : faults;
  const remedy =
    info.backups.length > 0
      ? "make one, or name one by --backup"
      : "make one, or check the stanza's name and pgBackRest's configuration";
  throw new RecoveryFailure(
    "no-backup",
    `stanza ${stanza} holds no usable backup${why.length > 0 ? ` (${why.join("; ")})` : ""}`,
    remedy,
  );
}

function chooseForLatest(
  job: Job,
  archiveReach: ArchiveReach,
  backups: PgbackrestBackup[],
  { backup: label, onBackup }: RecoveryRequest,
): BackupReach {
  const reach = archiveReach.reaches.findLast(({ backup }) => (label ?? backup.label) === backup.label);
  const newest = backups.findLast((backup) => (label ?? backup.label) === backup.label);
  const refuse = (backup: PgbackrestBackup | undefined, why: string) => {
    if (backup) onBackup?.(backup.label);
    return new RecoveryFailure(
      "not-recoverable",
      `the end of the archive cannot be recovered: ${why}`,
      describeWindows(archiveReach),
    );
  };
  if (!reach) throw refuse(newest, `the archive lacks WAL that backup ${newest?.label} needs`);
  if (reach.missing !== null)
    throw refuse(reach.backup, `after backup ${reach.backup.label} it lacks ${reach.missing}, and then continues`);
  // If a backup on this timeline needs WAL beyond the archive's end, the archive has lost that WAL. Backups on other
  // timelines prove nothing, because a failover may have abandoned them.
  const isBeyond = ({ wal }: PgbackrestBackup) =>
    wal !== null && Number.parseInt(wal.stop.slice(0, 8), 16) === archiveReach.timeline && wal.stop > reach.lastSegment;
  const laterBackup = backups.findLast(isBeyond);
  if (laterBackup)
    throw refuse(
      laterBackup,
      `it ends with ${reach.lastSegment}, and backup ${laterBackup.label} needs ${laterBackup.wal?.stop}`,
    );
  if (newest && newest.label !== reach.backup.label)
    job.warn(`backup ${newest.label} was passed over: its WAL is not that of timeline ${archiveReach.timeline}`);
  return reach;
}

function isSpan({ fromWallMs, toWallMs }: RecoveryWindow): boolean {
  return fromWallMs !== toWallMs || fromWallMs % 1_000 !== 0;
}

function describeWindows({ windows }: ArchiveReach): string {
  const spans = windows.filter(isSpan).slice(-MAX_NAMED_WINDOWS);
  if (spans.length === 0) return "no span of time can be recovered from this archive";
  return `give a time ${spans.map(({ fromWallMs, toWallMs }) => `from ${formatRecoveryTime(fromWallMs)} to ${formatRecoveryTime(toWallMs)}`).join(", or ")}`;
}
