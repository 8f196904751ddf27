/**
 * Stores backups in `backup_directory`. Each backup is a directory named `TIME-HOST`, and gets that name only when all
 * of it is on disk. It contains:
 *
 * - `data`: the tool's copy, and `checksums`: the CRC of each file in it.
 * - `data.tar.zst`: replaces those two in a compressed backup, and has its own checksum.
 * - `files`: the size of each file of the copy. Readers of the backup lock this file.
 * - `backup.json`: see `manifest.ts`.
 * - `proved`: present once the backup has been restored and checked.
 *
 * Backups made by Interrex 0.3 have only `data` and `files`.
 *
 * A network file system may hang, and may refuse root. So all access goes through child programs that run as the
 * server's account.
 *
 * A backup is compressed only after the tool has ended: MySQL's clone cannot be streamed, and `mariadb-backup
 * --prepare` needs the files.
 */
import { basename, join } from "node:path";
import { extractWarnings } from "#shared/domain/warnings.ts";
import { RecoveryFailure } from "./recovery/driver.ts";
import { runScript, type Job } from "../os/job.ts";
import { type BackupManifest, parseManifest } from "./manifest.ts";

export interface StoredBackup {
  /** The path is also the backup's label. */
  path: string;
  /**
   * The backup contains nothing that was committed after this time, so a recovery to any later time can start from it.
   */
  consistentWallMs: number;
  /**
   * The backup's GTIDs. They are exact on MariaDB, and a lower bound on MySQL. Null if they are unknown until a server
   * is started on the backup.
   */
  gtids: string | null;
  systemId: string | null;
  /** The uncompressed size. */
  bytes: number;
  isCompressed: boolean;
  isProved: boolean;
  manifest: BackupManifest | null;
}

interface UnpackOptions {
  /**
   * `script` is the operator's `backup_restore_command`. If it is set, it does the copying, with `variables` in its
   * environment.
   */
  script?: string | undefined;
  variables?: Record<string, string>;
  /** The copy will be deleted soon, so it need not be flushed to disk. */
  isScratch?: boolean;
  /**
   * Called before the checksums are verified. The directory does not grow during that step, so it shows no progress.
   */
  onCheck?: () => void;
}

export const COMPRESSED_FILE = "data.tar.zst";
const DELETED_PREFIX = ".deleted-";
const LIST_NAMES = String.raw`ls | grep -E '^[0-9]{8}T[0-9]{9}Z-'`;
const LIST_FILES = String.raw`find data -type f -printf '%s %p\n' | sort`;
/**
 * Prints the checksums of the files in the working directory. A CRC is enough to find accidental damage, and keeps up
 * with any disk.
 */
const CHECKSUMS = "find -L . -type f -print0 | sort -z | xargs -0r cksum";
const SYNC = "find . ! -type l -exec sync {} +";
const MAX_NAMED_FILES = 5;

/** One line for each backup, with tabs between the fields. */
const LIST_BACKUPS = String.raw`cd "$1" || exit; ${LIST_NAMES} | while IFS= read -r name; do (
  test ! -L "$name" && cd "./$name" && test -s files && { test -d data || test -f ${COMPRESSED_FILE}; } || exit 0
  printf '%s\t' backup "$name" "$(awk '{ n += $1 } END { printf "%.0f", n }' files)" "$(ls ${COMPRESSED_FILE})" "$(ls proved)" \
    "$(cut -sf3 *_binlog_info data/*_binlog_info | head -n 1)" "$(tr -d '\n\t' <backup.json)"; echo
) 2>/dev/null; done`;

/**
 * Prints the names of the files in `$2` that differ from the checksums of the backup `$1`. If `$3` is set, the files
 * are flushed at the same time.
 */
const LIST_CHANGED_FILES = String.raw`cd "$2" || exit; test -e "$1/checksums" || exit 0; test -z "$3" || ${SYNC} &
  { ${CHECKSUMS}; cat "$1/checksums"; } | sort | uniq -u | cut -d ' ' -f 3- | cut -c 3- | sort -u | head -n ${MAX_NAMED_FILES}; wait`;

export class BackupDirectory {
  readonly path: string;
  /** The directory that the backup tool writes. It does not exist before the tool runs. */
  readonly target: string;
  /** The directory in which a backup is made. */
  readonly workPath: string;
  readonly #host: string;
  readonly #partial: string;

  constructor(path: string, host: string, workPath = path) {
    this.path = path;
    this.workPath = workPath;
    this.#host = host;
    this.#partial = join(workPath, `.partial-${host}`);
    this.target = join(this.#partial, "data");
  }

  /**
   * Rejects unless the server's account can write to `backup_directory`. That directory is never created here: if it is
   * missing, its disk may just not be mounted.
   */
  async assertWritable(job: Job): Promise<void> {
    await runScript(job, 'test -d "$1" && test -w "$1"', [this.workPath]).catch(() => {
      throw new Error(`the server's account cannot write to ${this.workPath}`);
    });
  }

  async begin(job: Job): Promise<void> {
    await this.discard(job);
    await job.run(["mkdir", "-m", "700", this.#partial]);
  }

  async discard(job: Job): Promise<void> {
    await job.run(["rm", "-rf", this.#partial]);
  }

  /**
   * Records the file list, the checksums and the manifest, flushes everything, and gives the backup its final name.
   * Returns its path.
   */
  async complete(job: Job, options: { manifest?: BackupManifest; isCompressed?: boolean } = {}): Promise<string> {
    const seal = options.isCompressed
      ? `find data -maxdepth 1 -type f -name '*_binlog_info' -exec cp {} . ';'
        tar -c --sparse --dereference -I 'zstd -q --check -T2' -f ${COMPRESSED_FILE} data; rm -rf data; zstd -qt ${COMPRESSED_FILE}`
      : `(cd data; ${SYNC}) & flushed=$!; (cd data; ${CHECKSUMS}) >checksums; wait $flushed`;
    const script = `set -e; cd "$1"; ${LIST_FILES} >files
      test -s files || { echo 'no file was written to $INTERREX_TARGET_DIRECTORY' >&2; exit 1; }
      ${seal}; sync *`;
    await runScript(job, script, [this.#partial]);
    // The manifest is written in parts, because a GTID set may exceed the maximum length of an argument.
    for (const part of JSON.stringify(options.manifest)?.match(/.{1,30000}/gsu) ?? [])
      await runScript(job, 'printf %s "$2" >>"$1" && sync "$1"', [join(this.#partial, "backup.json"), part]);
    const finalPath = join(this.path, `${new Date().toISOString().replaceAll(/[-:.]/g, "")}-${this.#host}`);
    await this.publish(job, this.#partial, finalPath);
    return finalPath;
  }

  protected async publish(job: Job, partial: string, finalPath: string): Promise<void> {
    await runScript(job, 'sync "$1" && mv -T "$1" "$2" && sync "$2/.."', [partial, finalPath]);
  }

  /** Runs a script that reads the backups' small files. It finds the backups in `$1`. */
  protected inspect(job: Job, script: string): Promise<string> {
    return runScript(job, script, [this.path]);
  }

  /** Returns the size of a backup as it is stored. */
  measure(job: Job, path: string): Promise<number> {
    return measureBytes(job, [path]);
  }

  /** Oldest first. */
  async list(job: Job): Promise<StoredBackup[]> {
    const lines = (await this.inspect(job, LIST_BACKUPS)).split("\n").filter((line) => line.startsWith("backup\t"));
    return lines.map((line) => {
      const [, name = "", bytes, packed, proved, position, text = ""] = line.split("\t");
      const manifest = parseManifest(text);
      const nameTimestamp = name.replace(/^(....)(..)(..T..)(..)(..)(...)Z.*/s, "$1-$2-$3:$4:$5.$6Z");
      return {
        path: join(this.path, name),
        consistentWallMs: manifest?.consistentWallMs ?? Date.parse(nameTimestamp),
        gtids: position || (manifest?.gtids ?? null),
        systemId: manifest?.systemId ?? null,
        bytes: Number(bytes),
        isCompressed: packed !== "",
        isProved: proved !== "",
        manifest,
      };
    });
  }

  /** Returns the path of the newest backup, even if it is incomplete, or null if there is none. */
  async newest(job: Job): Promise<string | null> {
    const name = (await runScript(job, `cd "$1" && ${LIST_NAMES} | tail -n 1`, [this.path])).trim();
    return name === "" ? null : join(this.path, name);
  }

  /**
   * Returns the newest backup. Rejects if there is none, or if it has lost its data: an older backup is never used
   * silently.
   */
  async latest(job: Job): Promise<StoredBackup> {
    const path = await this.newest(job);
    if (path === null)
      throw new Error(`${this.path} holds no backup: make one, or mount the directory that all members share`);
    const backup = (await this.list(job)).find((each) => each.path === path);
    if (backup === undefined) throw damagedBackupError(path);
    return backup;
  }

  /**
   * Locks the backup until the job's signal is aborted, so that no host's retention deletes it or the archive after it.
   */
  hold(job: Job, backup: StoredBackup): void {
    // A failure to lock is ignored. Storage without locks can still serve a restore safely, because `remove` deletes
    // nothing on such storage.
    runScript(job, 'exec 9<"$1/files" && flock -s 9 && exec sleep infinity', [backup.path]).catch(() => {});
  }

  /**
   * Restores the backup into the empty `directory`. Rejects if any file differs from what was backed up. Spec: BACKUP-3
   */
  async unpack(job: Job, backup: StoredBackup, directory: string, options: UnpackOptions = {}): Promise<void> {
    const { script, variables, isScratch, onCheck } = options;
    const { path } = backup;
    const data = join(path, "data");
    if (backup.isCompressed) return extract(job, path, join(path, COMPRESSED_FILE), directory);
    await runScript(job, `cd "$1" && test "$(${LIST_FILES})" = "$(cat files)"`, [path]).catch(() => {
      job.signal.throwIfAborted();
      throw damagedBackupError(path);
    });
    // Symbolic links are dereferenced, because a link would let the server write into the backup.
    if (script === undefined) await job.run(["cp", "-RLT", "--reflink=auto", data, directory]);
    onCheck?.();
    const checked = script === undefined ? [directory, isScratch ? "" : "flush"] : [data];
    const changed = (await runScript(job, LIST_CHANGED_FILES, [path, ...checked])).trim();
    if (changed !== "") throw damagedBackupError(path, changed.replaceAll("\n", ", "));
    if (script !== undefined)
      await runRestoreCommand(job, script, [data], { ...variables, INTERREX_TARGET_DIRECTORY: directory });
  }

  /** Marks the backup as verified. Retention keeps the newest backup that has this mark. */
  async markVerified(job: Job, backup: StoredBackup): Promise<void> {
    await runScript(job, 'date -u +%FT%TZ >"$1/proved" && sync "$1/proved" "$1"', [backup.path]);
  }

  /**
   * Renames the backup for deletion, unless a reader has locked it. `sweep` then deletes its files. Rejects if the
   * storage does not support locks.
   */
  async remove(job: Job, { path }: StoredBackup): Promise<void> {
    const script =
      'exec 9>>"$1/files"; flock -xn -E 99 9; case $? in 0) mv -T "$1" "$2" && sync "$2/..";; 99) ;; *) exit 1;; esac';
    await runScript(job, script, [path, join(this.path, DELETED_PREFIX + basename(path))]);
  }

  /** Deletes the files of removed backups, including those that an interrupted sweep left behind. */
  async sweep(job: Job): Promise<void> {
    await runScript(job, `cd "$1" && rm -rf ${DELETED_PREFIX}[0-9]*T*Z-*`, [this.path]);
  }
}

/** Unpacks `file`, which is the compressed data of the backup at `path`. */
export async function extract(job: Job, path: string, file: string, directory: string): Promise<void> {
  await assertZstd(job);
  const args = ["-x", "-I", "zstd -q", "--strip-components=1", "--no-same-owner", "-f", file];
  await job.run(["tar", ...args, "-C", directory]).catch((error: Error) => {
    const isDamaged = /corrupt|checksum|premature|unsupported format|decoding error|unexpected EOF/i;
    throw isDamaged.test(error.message) && !/no space/i.test(error.message)
      ? damagedBackupError(path, error.message)
      : error;
  });
}

export async function runRestoreCommand(
  job: Job,
  script: string,
  args: readonly string[],
  variables: Record<string, string>,
): Promise<void> {
  await runScript(job, script, args, variables, ({ output }) =>
    extractWarnings(output).forEach((line) => job.warn(line)),
  );
}

function damagedBackupError(path: string, detail?: string): RecoveryFailure {
  const problem = `${path} is incomplete, or was changed${detail === undefined ? "" : ` (${detail})`}`;
  return new RecoveryFailure("damaged", problem, "move it away, or make a new backup");
}

export async function assertZstd(job: Job): Promise<void> {
  await runScript(job, "command -v zstd && command -v tar", []).catch(() => {
    job.signal.throwIfAborted();
    throw new Error("compressed backups need the programs zstd and tar: install the packages of these names");
  });
}

/** Returns the total size of the paths. Files that appear or vanish during the scan cause no error. */
export async function measureBytes(job: Job, paths: readonly string[]): Promise<number> {
  return Number.parseInt(await runScript(job, 'du -sbc "$@" 2>/dev/null | tail -n 1', paths), 10) || 0;
}
