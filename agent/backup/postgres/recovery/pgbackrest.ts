/** Plans a recovery from pgBackRest's repositories, whose archive can be listed beforehand. */
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import type { RecoveryWindow } from "#shared/domain/archive.ts";
import { momentText } from "#shared/domain/recovery.ts";
import { runScript, type Job } from "../../../os/job.ts";
import { shellWord } from "../../../os/shell-words.ts";
import {
  type RecoveryDriver,
  RecoveryFailure,
  type RecoveryRequest,
  type RecoverySource,
} from "../../recovery/driver.ts";
import type { Counted } from "../last-commit.ts";
import { type Reach, type Reaches, reachesOf } from "../reach.ts";
import {
  type Info,
  isSameCluster,
  programOf,
  readInfo,
  type Repository,
  restoreStored,
  type StoredBackup,
  usableBackups,
} from "../repository.ts";
import { WORKSHOP } from "./fetch.ts";
import { TABLESPACES } from "./prepare.ts";
import { archiveNow, lastOfPrimary } from "./primary.ts";
import { memoryFor, recoverCopy } from "./recovered.ts";
import { ARCHIVE_NOW } from "./replay.ts";
import { findPrograms } from "./server.ts";

/**
 * The disk space for WAL that is kept after it was replayed. More is needed if checkpoints are far apart, so free space
 * is also monitored during the replay.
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
  const primarySegment = target === "latest" ? await lastOfPrimary(source, job, request) : null;
  const ownTimeline = await timelineOf(source);
  const find = () => choose(job, repository, request, ownTimeline);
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
    memoryBytes: memoryFor(request.isScratch),
    recover: async (work) => {
      const { directory, dataDirectory } = work.place;
      // The recovery uses its own spool and lock paths. A restore empties the spool, and an asynchronous archive-get
      // shares it, and by default it would be the member's.
      const apart = ["spool", "lock"].map((name) => `--${name}-path=${join(directory, WORKSHOP, name)}`);
      const words = [
        "--type=none",
        `--tablespace-map-all=${join(directory, TABLESPACES)}`,
        "--log-level-file=off",
        ...apart,
      ];
      const copy = async () => {
        await restoreStored(work.job, repository, { backup, directory: dataDirectory, words }).catch((error: Error) => {
          if (!BAD_FILE.test(error.message)) throw error;
          throw new RecoveryFailure(
            "damaged",
            `backup ${backup.label} has a damaged file (${error.message})`,
            "make a new backup, or name an older one by --backup",
          );
        });
        return programs;
      };
      const get = [...programOf(repository), `--pg1-path=${dataDirectory}`, "--reset-pg1-host", "--no-archive-async"];
      const command = `${get.map(shellWord).join(" ").replaceAll("%", "%%")} --log-level-console=warn archive-get %f %p`;
      return recoverCopy(source, work, {
        copy,
        routeOf: () => ({ target, command, timeline, lastSegment, primarySegment }),
      });
    },
  };
};

/**
 * Reads the member's timeline from the names of its WAL segments. History files are not used, because a replica also
 * keeps those that it has only seen in the archive.
 */
async function timelineOf({ member }: RecoverySource): Promise<number | undefined> {
  const names = member ? await readdir(join(member.data_directory, "pg_wal")).catch(() => []) : [];
  const last = names
    .filter((name) => /^[0-9A-F]{24}$/.test(name))
    .toSorted()
    .at(-1);
  return last === undefined ? undefined : Number.parseInt(last.slice(0, 8), 16);
}

class NotArchivedYet extends RecoveryFailure {}

async function choose(
  job: Job,
  repository: Repository,
  request: RecoveryRequest,
  ownTimeline: number | undefined,
): Promise<{ reach: Reach; timeline: number }> {
  const { target, backup: label, timeline } = request;
  const info = await readInfo(job, repository).catch((error: Error) => {
    throw new RecoveryFailure("invalid-configuration", error.message, "check pgBackRest's configuration, and --stanza");
  });
  const backups = candidates(job, info, repository, request);
  const survey = (counted: Counted) =>
    reachesOf(job, repository, { info, backups, timeline, ownTimeline, counted }).catch((error: Error) => {
      if (/: install \w+, which|\| install \w+, which/.test(error.message))
        throw new RecoveryFailure("not-installed", error.message, "");
      throw error;
    });
  const found = await survey("ends");
  if (found.doubt !== null)
    throw new RecoveryFailure("not-recoverable", found.doubt, "name the dataservice's timeline with --timeline");
  const isWanted = ({ backup }: Reach) => (label ?? backup.label) === backup.label;
  if (target === "latest") return { reach: toTheEnd(job, found, backups, request), timeline: found.timeline };
  const leads = (reach: Reach) =>
    isWanted(reach) && isSpan(reach.window) && reach.window.fromWallMs <= target && target <= reach.window.toWallMs;
  // On an idle server, a checkpoint or a restore point shows that the archive is complete up to the target.
  const reach = found.reaches.findLast(leads) ?? (await survey("any")).reaches.findLast(leads);
  if (reach) return { reach, timeline: found.timeline };
  const before = found.reaches.findLast((each) => isWanted(each) && each.backup.stopWallMs < target);
  const unreached = `${momentText(target)} cannot be recovered`;
  if (!before)
    throw new RecoveryFailure(
      "not-recoverable",
      `${unreached}: no usable backup has ended before it`,
      windowsText(found),
    );
  if (before.missing !== null)
    throw new RecoveryFailure(
      "not-recoverable",
      `${unreached}: the archive lacks ${before.missing}`,
      windowsText(found),
    );
  throw new NotArchivedYet(
    "not-recoverable",
    `${unreached}: the archive ends before it, with ${before.lastSegment}`,
    `${windowsText(found)}. \`--to latest\` takes all that is archived. To have the rest archived, ${ARCHIVE_NOW}`,
  );
}

/**
 * Lists the candidate backups, which are all of one cluster. A time before a major upgrade needs the backups of the old
 * cluster.
 */
function candidates(
  job: Job,
  info: Info,
  { stanza }: Repository,
  { target, backup: label }: RecoveryRequest,
): StoredBackup[] {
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

function toTheEnd(
  job: Job,
  found: Reaches,
  backups: StoredBackup[],
  { backup: label, onBackup }: RecoveryRequest,
): Reach {
  const reach = found.reaches.findLast(({ backup }) => (label ?? backup.label) === backup.label);
  const newest = backups.findLast((backup) => (label ?? backup.label) === backup.label);
  const refuse = (backup: StoredBackup | undefined, why: string) => {
    if (backup) onBackup?.(backup.label);
    return new RecoveryFailure(
      "not-recoverable",
      `the end of the archive cannot be recovered: ${why}`,
      windowsText(found),
    );
  };
  if (!reach) throw refuse(newest, `the archive lacks WAL that backup ${newest?.label} needs`);
  if (reach.missing !== null)
    throw refuse(reach.backup, `after backup ${reach.backup.label} it lacks ${reach.missing}, and then continues`);
  // A later backup proves that the archive should have its WAL, unless a failover has abandoned that backup's timeline.
  const isBeyond = ({ wal }: StoredBackup) =>
    wal !== null && Number.parseInt(wal.stop.slice(0, 8), 16) === found.timeline && wal.stop > reach.lastSegment;
  const witness = backups.findLast(isBeyond);
  if (witness)
    throw refuse(witness, `it ends with ${reach.lastSegment}, and backup ${witness.label} needs ${witness.wal?.stop}`);
  if (newest && newest.label !== reach.backup.label)
    job.warn(`backup ${newest.label} was passed over: its WAL is not that of timeline ${found.timeline}`);
  return reach;
}

function isSpan({ fromWallMs, toWallMs }: RecoveryWindow): boolean {
  return fromWallMs !== toWallMs || fromWallMs % 1_000 !== 0;
}

function windowsText({ windows }: Reaches): string {
  const spans = windows.filter(isSpan).slice(-MAX_NAMED_WINDOWS);
  if (spans.length === 0) return "no span of time can be recovered from this archive";
  return `give a time ${spans.map(({ fromWallMs, toWallMs }) => `from ${momentText(fromWallMs)} to ${momentText(toWallMs)}`).join(", or ")}`;
}
