/**
 * Saves the WAL that a rebuild discards, so that no transaction disappears without a trace (Spec: G5).
 *
 * It only reads the server's files, so it works whether or not the server is running. It must be the first step of a
 * rebuild, because a start or a clean shutdown may recycle the segments that are needed.
 */
import { existsSync, readdirSync, statSync } from "node:fs";
import { mkdir, open, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { listIfReadable, writeDurably } from "../../../os/files.ts";
import { runProgram } from "../host/programs.ts";
import { copyDurably, keepConfiguration, makePrivateDirectory } from "./files.ts";
import {
  SEGMENT_HEADER_BYTES,
  isWritten,
  parseSegmentHeader,
  parseSegment,
  findSegmentsFromFork,
  segmentStartLsn,
  type Segment,
  type SegmentHeader,
} from "../wal/segments.ts";
import type { CopyOptions } from "../../engine.ts";
import { Refusal } from "../../refusal.ts";

const LISTING_TIMEOUT_MS = 60_000;
/**
 * The most records in one `pg_waldump` listing. Each takes a few hundred bytes, so this is enough to see what was lost,
 * and too little to fill the disk.
 */
export const LISTED_RECORDS = 100_000;

export interface LogToKeep extends Pick<CopyOptions, "saving"> {
  dataDirectory: string;
  binDirectory: string;
  /** The parent directory of all saved WAL. It is created if it is missing. */
  keepDirectory: string;
  fork: LogPoint;
  /** The furthest position that the WAL is known to reach, or null if that is unknown. */
  end: LogPoint | null;
  /** True if the server has not diverged, and only needs WAL that the primary has already removed. */
  isTooOld: boolean;
  deadline: Deadline;
}

type WalLocations = Pick<LogToKeep, "dataDirectory" | "keepDirectory" | "fork">;

interface SelectedSegments {
  segments: (Segment & { path: string })[];
  systemId: string;
  segmentBytes: number;
}

/**
 * Copies the segments from the one that contains `fork` onwards, the timeline history files and the configuration into
 * a new directory, and returns its path. On failure it removes that directory and throws the Refusal `log-not-kept`.
 * Spec: RECOVER-1
 */
export async function keepLog(request: LogToKeep): Promise<string> {
  const { keepDirectory, fork } = request;
  const timestamp = new Date().toISOString().replaceAll(/[-:.]/g, "");
  const directory = join(keepDirectory, `${timestamp}${suffixFor(fork)}`);
  try {
    const selected = await selectSegments(request);
    await mkdir(keepDirectory, { recursive: true, mode: 0o700 });
    await request.saving?.register(directory);
    await makePrivateDirectory(directory);
    await copyAll(request, selected, directory);
    await listRecords(request, selected, directory);
    writeDurably(join(directory, "README"), buildReadme(request, selected));
    syncDirectory(keepDirectory);
    syncDirectory(dirname(keepDirectory));
    return directory;
  } catch (error) {
    await discardLog(directory);
    if (error instanceof Refusal) throw error;
    throw new Refusal(
      "log-not-kept",
      `${(error as Error).message}: see that ${directory} can be created (free space, permissions), then recover the member again`,
    );
  }
}

/** Removes saved WAL that the server has not discarded after all. */
export async function discardLog(directory: string): Promise<void> {
  await rm(directory, { recursive: true, force: true });
}

/**
 * Whether every file of the saved WAL also exists in the data directory, or in the copy from an earlier attempt. If
 * not, the server has recycled part of it, and the copy is kept even after a refused rebuild. Spec: RECOVER-1
 */
export function isRedundant(kept: string, log: WalLocations): boolean {
  const own = join(kept, "wal");
  const others = walDirectories(log).filter((directory) => directory !== own);
  return listIfReadable(own).every((file) => others.some((directory) => existsSync(join(directory, file))));
}

/**
 * Lists the directories to take segments from: first `pg_wal`, then the copies from earlier attempts for the same fork.
 */
function walDirectories({ dataDirectory, keepDirectory, fork }: WalLocations): string[] {
  const attempts = listIfReadable(keepDirectory).filter((name) => name.endsWith(suffixFor(fork)));
  return [join(dataDirectory, "pg_wal"), ...attempts.map((name) => join(keepDirectory, name, "wal"))];
}

function suffixFor({ timeline, lsn }: LogPoint): string {
  return `-${timeline}-${lsn.replace("/", "-")}`;
}

/**
 * Selects the segments to save. Those that the server has recycled since an earlier attempt are taken from that
 * attempt's copy.
 */
async function selectSegments({ dataDirectory, keepDirectory, fork, end }: LogToKeep): Promise<SelectedSegments> {
  const wal = join(dataDirectory, "pg_wal");
  const paths = walDirectories({ dataDirectory, keepDirectory, fork }).flatMap((directory) =>
    listIfReadable(directory).flatMap((name) => (parseSegment(name, 1) ? join(directory, name) : [])),
  );
  const written: SelectedSegments["segments"] = [];
  let first: SegmentHeader | null = null;
  for (const path of paths) {
    const head = await readHead(path);
    const segment = head && parseSegment(basename(path), head.segmentBytes);
    if (!segment || !isWritten(segment, head) || written.some(({ file }) => file === segment.file)) continue;
    first ??= head;
    if (head.systemId === first.systemId) written.push({ ...segment, path });
  }
  if (!first) throw new Refusal("log-not-kept", `${wal} holds no WAL segment: put this server's WAL files back there`);
  const { segmentBytes, systemId } = first;
  const range = findSegmentsFromFork(written, { fork, end: end?.lsn ?? null, segmentBytes });
  if ("found" in range) return { segments: range.found, segmentBytes, systemId };
  const missing = segmentStartLsn({ file: "", timeline: fork.timeline, number: range.missing }, segmentBytes);
  throw new Refusal(
    "log-not-kept",
    `the WAL segment that begins at ${missing} is not in ${wal}: put it back there, from the archive, and try again`,
  );
}

async function readHead(path: string): Promise<SegmentHeader | null> {
  await using file = await open(path, "r");
  const buffer = Buffer.alloc(SEGMENT_HEADER_BYTES);
  const { bytesRead } = await file.read(buffer, 0, SEGMENT_HEADER_BYTES, 0);
  return parseSegmentHeader(buffer.subarray(0, bytesRead));
}

async function copyAll(
  { dataDirectory, deadline }: LogToKeep,
  { segments }: SelectedSegments,
  directory: string,
): Promise<void> {
  const wal = join(dataDirectory, "pg_wal");
  const histories = readdirSync(wal).filter((name) => /^[0-9A-F]{8}\.history$/.test(name));
  await makePrivateDirectory(join(directory, "wal"));
  for (const path of [...segments.map((segment) => segment.path), ...histories.map((name) => join(wal, name))]) {
    if (deadline.isExpired) {
      throw new Refusal(
        "log-not-kept",
        `copying WAL to ${directory} took longer than recover_ms: raise that setting, or set server.keep_directory to a faster disk and restart the agent. Then recover the member again`,
      );
    }
    await copyDurably(path, join(directory, "wal", basename(path)));
  }
  syncDirectory(join(directory, "wal"));
  await makePrivateDirectory(savedConfigurationPath(directory));
  await keepConfiguration(dataDirectory, savedConfigurationPath(directory));
}

/** Returns the path of the saved configuration within a directory of saved WAL. */
export function savedConfigurationPath(directory: string): string {
  return join(directory, "configuration");
}

/** Writes `pg_waldump` listings for the operator. The WAL is kept even if `pg_waldump` fails. */
async function listRecords(
  { dataDirectory, binDirectory, fork, deadline }: LogToKeep,
  { segments, segmentBytes }: SelectedSegments,
  directory: string,
): Promise<void> {
  const path = join(binDirectory, "pg_waldump");
  if (!existsSync(path)) return;
  const complete = segments.filter(({ file }) => !file.endsWith(".partial"));
  for (const timeline of new Set(complete.map((segment) => segment.timeline))) {
    const first = complete.find((segment) => segment.timeline === timeline);
    const begin = first && first.number > (complete[0]?.number ?? 0n) ? segmentStartLsn(first, segmentBytes) : fork.lsn;
    await using listing = await open(join(directory, `records-of-timeline-${timeline}.txt`), "wx", 0o600);
    const args = ["--path", join(directory, "wal"), "--timeline", String(timeline), "--start", begin];
    await runProgram({
      path,
      args: [...args, "--limit", String(LISTED_RECORDS)],
      owner: { dataDirectory, runAs: null },
      workingDirectory: directory,
      stdout: listing.fd,
      deadline: new Deadline(Math.min(LISTING_TIMEOUT_MS, deadline.remainingMs)),
    });
    await listing.sync();
  }
}

const DIVERGED = `This server's log had diverged: the primary of that time has nothing of what this server wrote after the fork.
Nothing has been merged. Decide whether you need anything of it.`;
const TOO_OLD = `The server had written nothing that the primary lacks: its log was only too old, because the primary had removed
what came next. So there may be no segments here.`;
const RETENTION = `An automatic rebuild has saved this. If \`rex ls\` reports lost writes for it, it stays at least until you acknowledge them.
Otherwise it stays while it belongs to the newest automatic rebuilds of this host: the last server.keep_rebuilds, or only
the last one if the disk lacks room. Rename it to keep it for good.`;

function buildReadme(
  { fork, end, isTooOld, dataDirectory, saving }: LogToKeep,
  { segments, systemId, segmentBytes }: SelectedSegments,
): string {
  const last = segments.at(-1);
  const reaches = end
    ? `at least ${end.lsn} on timeline ${end.timeline}`
    : `in the segment that begins at ${last ? segmentStartLsn(last, segmentBytes) : fork.lsn}`;
  const bytes = segments.reduce((sum, { path }) => sum + statSync(path).size, 0);
  return `This is a piece of a PostgreSQL server's write-ahead log, saved before Interrex rebuilt the server's
data directory.

${isTooOld ? TOO_OLD : DIVERGED}

data directory     ${dataDirectory}
system identifier  ${systemId}
fork               ${fork.lsn} on timeline ${fork.timeline}
end of the log     ${reaches}
segments           ${segments.length}, ${bytes} bytes, in wal/

To read it, with the pg_waldump of the server's own major version:

  pg_waldump --path wal --timeline ${last?.timeline ?? fork.timeline} --start ${fork.lsn}

The files records-of-timeline-*.txt, if there are any, hold the output of that command, up to ${LISTED_RECORDS} records. An error
in their last line is normal: there the log ends. The server's configuration files are in configuration/.
${saving ? RETENTION : "Delete this directory when nobody needs it any more: Interrex never does."}
`;
}
