/**
 * Backups in `backup_directory`. Each is a directory `TIME-HOST`, and gets that name only when all of it is on disk. It holds:
 *
 * - `data` with the tool's copy, and `checksums` with the CRC of each file; or `data.tar.zst`, which has a checksum of its own,
 * - `files`, with the size of each file of the copy. Whoever reads the backup locks this file,
 * - `backup.json` (see `manifest.ts`), and `proved` once it has been restored and checked.
 *
 * Those of version 0.3 have only `data` and `files`.
 *
 * Programs do all the work there, as the server's account: a network file system may hang, and may refuse root.
 */
import { basename, join } from "node:path";
import { warningsIn } from "#shared/domain/warnings.ts";
import { RecoveryFailure } from "./recovery/driver.ts";
import { runScript, type Job } from "../os/job.ts";
import { type Manifest, parseManifest } from "./manifest.ts";

export interface StoredBackup {
  /** Also its label. */
  path: string;
  /** It holds nothing that was committed after this, so it leads to any later moment. */
  consistentWallMs: number;
  /** Transactions that it holds: on MariaDB exactly, on MySQL at least. Null where only a server that is started in it can tell. */
  gtids: string | null;
  systemId: string | null;
  /** Its size when it is unpacked. */
  bytes: number;
  isCompressed: boolean;
  isProved: boolean;
  manifest: Manifest | null;
}

interface Unpacking {
  /** `backup_restore_command`, which does the copying, and its variables. */
  script?: string | undefined;
  variables?: Record<string, string>;
  /** The copy is deleted soon, and need not reach the disk. */
  isScratch?: boolean;
  /** Called before the files are read again, when the directory does not grow. */
  onCheck?: () => void;
}

const PACKED = "data.tar.zst";
const DELETED = ".deleted-";
const NAMES = String.raw`ls | grep -E '^[0-9]{8}T[0-9]{9}Z-'`;
const LIST_FILES = String.raw`find data -type f -printf '%s %p\n' | sort`;
/** Of the working directory. Only damage is to be found, and a CRC keeps up with any disk. */
const CHECKSUMS = "find -L . -type f -print0 | sort -z | xargs -0r cksum";
const SYNC = "find . ! -type l -exec sync {} +";
const MAX_NAMED_FILES = 5;

/** One line for each backup, with tabs between the fields. */
const LIST = String.raw`cd "$1" || exit; ${NAMES} | while IFS= read -r name; do (
  test ! -L "$name" && cd "./$name" && test -s files && { test -d data || test -f ${PACKED}; } || exit 0
  printf '%s\t' backup "$name" "$(awk '{ n += $1 } END { printf "%.0f", n }' files)" "$(ls ${PACKED})" "$(ls proved)" \
    "$(cut -sf3 *_binlog_info data/*_binlog_info | head -n 1)" "$(tr -d '\n\t' <backup.json)"; echo
) 2>/dev/null; done`;

/** Prints the names of the files in `$2` that are not as the backup `$1` has recorded them. With `$3` they are flushed meanwhile. */
const DIFFERENCES = String.raw`cd "$2" || exit; test -e "$1/checksums" || exit 0; test -z "$3" || ${SYNC} &
  { ${CHECKSUMS}; cat "$1/checksums"; } | sort | uniq -u | cut -d ' ' -f 3- | cut -c 3- | sort -u | head -n ${MAX_NAMED_FILES}; wait`;

export class BackupDirectory {
  readonly path: string;
  /** Where the tool writes. It does not exist before. */
  readonly target: string;
  readonly #host: string;
  readonly #partial: string;

  constructor(path: string, host: string) {
    this.path = path;
    this.#host = host;
    this.#partial = join(path, `.partial-${host}`);
    this.target = join(this.#partial, "data");
  }

  /** The directory itself is never created: its disk may only not be mounted. */
  async assertWritable(job: Job): Promise<void> {
    await runScript(job, 'test -d "$1" && test -w "$1"', [this.path]).catch(() => {
      throw new Error(`the server's account cannot write to ${this.path}`);
    });
  }

  async begin(job: Job): Promise<void> {
    await this.discard(job);
    await job.run(["mkdir", "-m", "700", this.#partial]);
  }

  async discard(job: Job): Promise<void> {
    await job.run(["rm", "-rf", this.#partial]);
  }

  /** Returns the backup's path. */
  async complete(job: Job, how: { manifest?: Manifest; isCompressed?: boolean } = {}): Promise<string> {
    const seal = how.isCompressed
      ? `find data -maxdepth 1 -type f -name '*_binlog_info' -exec cp {} . ';'
        tar -c --sparse --dereference -I 'zstd -q --check -T2' -f ${PACKED} data; rm -rf data; zstd -qt ${PACKED}`
      : `(cd data; ${SYNC}) & flushed=$!; (cd data; ${CHECKSUMS}) >checksums; wait $flushed`;
    const script = `set -e; cd "$1"; ${LIST_FILES} >files
      test -s files || { echo 'no file was written to $INTERREX_TARGET_DIRECTORY' >&2; exit 1; }
      ${seal}; sync *`;
    await runScript(job, script, [this.#partial]);
    // A GTID set may be longer than an argument can be.
    for (const part of JSON.stringify(how.manifest)?.match(/.{1,30000}/gsu) ?? [])
      await runScript(job, 'printf %s "$2" >>"$1" && sync "$1"', [join(this.#partial, "backup.json"), part]);
    const whole = join(this.path, `${new Date().toISOString().replaceAll(/[-:.]/g, "")}-${this.#host}`);
    await runScript(job, 'sync "$1" && mv -T "$1" "$2" && sync "$2/.."', [this.#partial, whole]);
    return whole;
  }

  /** Oldest first. */
  async list(job: Job): Promise<StoredBackup[]> {
    const lines = (await runScript(job, LIST, [this.path])).split("\n").filter((line) => line.startsWith("backup\t"));
    return lines.map((line) => {
      const [, name = "", bytes, packed, proved, position, text = ""] = line.split("\t");
      const manifest = parseManifest(text);
      const named = name.replace(/^(....)(..)(..T..)(..)(..)(...)Z.*/s, "$1-$2-$3:$4:$5.$6Z");
      return {
        path: join(this.path, name),
        consistentWallMs: manifest?.consistentWallMs ?? Date.parse(named),
        gtids: position || (manifest?.gtids ?? null),
        systemId: manifest?.systemId ?? null,
        bytes: Number(bytes),
        isCompressed: packed !== "",
        isProved: proved !== "",
        manifest,
      };
    });
  }

  /** The path of the newest backup, whole or not; null if there is none. */
  async newest(job: Job): Promise<string | null> {
    const name = (await runScript(job, `cd "$1" && ${NAMES} | tail -n 1`, [this.path])).trim();
    return name === "" ? null : join(this.path, name);
  }

  /** Rejects if there is none, or if the newest has lost its data: an older one is not taken unasked. */
  async latest(job: Job): Promise<StoredBackup> {
    const path = await this.newest(job);
    if (path === null)
      throw new Error(`${this.path} holds no backup: make one, or mount the directory that all members share`);
    const backup = (await this.list(job)).find((each) => each.path === path);
    if (backup === undefined) throw damaged(path);
    return backup;
  }

  /** Until the job's signal is aborted, no host's retention deletes the backup, nor the archive behind it. */
  hold(job: Job, backup: StoredBackup): void {
    // Storage without locks still serves a restore, and there `remove` deletes nothing.
    runScript(job, 'exec 9<"$1/files" && flock -s 9 && exec sleep infinity', [backup.path]).catch(() => {});
  }

  /** Fills the empty `directory`, and rejects unless every file is as it was written. Spec: BACKUP-3 */
  async unpack(job: Job, backup: StoredBackup, directory: string, how: Unpacking = {}): Promise<void> {
    const { script, variables, isScratch, onCheck } = how;
    const { path } = backup;
    const data = join(path, "data");
    if (backup.isCompressed) {
      await assertZstd(job);
      const words = ["-x", "-I", "zstd -q", "--strip-components=1", "--no-same-owner", "-f", join(path, PACKED)];
      await job.run(["tar", ...words, "-C", directory]).catch((error: Error) => {
        const isDamaged = /corrupt|checksum|premature|unsupported format|decoding error|unexpected EOF/i;
        throw isDamaged.test(error.message) && !/no space/i.test(error.message) ? damaged(path, error.message) : error;
      });
      return;
    }
    await runScript(job, `cd "$1" && test "$(${LIST_FILES})" = "$(cat files)"`, [path]).catch(() => {
      job.signal.throwIfAborted();
      throw damaged(path);
    });
    // A link would let the server write into the backup.
    if (script === undefined) await job.run(["cp", "-RLT", "--reflink=auto", data, directory]);
    onCheck?.();
    const checked = script === undefined ? [directory, isScratch ? "" : "flush"] : [data];
    const changed = (await runScript(job, DIFFERENCES, [path, ...checked])).trim();
    if (changed !== "") throw damaged(path, changed.replaceAll("\n", ", "));
    if (script !== undefined)
      await runRestoreCommand(job, script, [data], { ...variables, INTERREX_TARGET_DIRECTORY: directory });
  }

  /** Retention keeps the newest backup that has this mark. */
  async markProved(job: Job, backup: StoredBackup): Promise<void> {
    await runScript(job, 'date -u +%FT%TZ >"$1/proved" && sync "$1/proved" "$1"', [backup.path]);
  }

  /** Takes the backup's name away, unless somebody holds it. `sweep` deletes its files. Rejects where the storage has no locks. */
  async remove(job: Job, { path }: StoredBackup): Promise<void> {
    const script =
      'exec 9>>"$1/files"; flock -xn -E 99 9; case $? in 0) mv -T "$1" "$2" && sync "$2/..";; 99) ;; *) exit 1;; esac';
    await runScript(job, script, [path, join(this.path, DELETED + basename(path))]);
  }

  /** Also what an interrupted sweep has left. */
  async sweep(job: Job): Promise<void> {
    await runScript(job, `cd "$1" && rm -rf ${DELETED}[0-9]*T*Z-*`, [this.path]);
  }
}

export async function runRestoreCommand(
  job: Job,
  script: string,
  args: readonly string[],
  variables: Record<string, string>,
): Promise<void> {
  await runScript(job, script, args, variables, ({ output }) => warningsIn(output).forEach((line) => job.warn(line)));
}

function damaged(path: string, which?: string): RecoveryFailure {
  const found = `${path} is incomplete, or was changed${which === undefined ? "" : ` (${which})`}`;
  return new RecoveryFailure("damaged", found, "move it away, or make a new backup");
}

export async function assertZstd(job: Job): Promise<void> {
  await runScript(job, "command -v zstd && command -v tar", []).catch(() => {
    job.signal.throwIfAborted();
    throw new Error("compressed backups need the programs zstd and tar: install the packages of these names");
  });
}

/** Files may come and go meanwhile. */
export async function bytesIn(job: Job, paths: readonly string[]): Promise<number> {
  return Number.parseInt(await runScript(job, 'du -sbc "$@" 2>/dev/null | tail -n 1', paths), 10) || 0;
}
