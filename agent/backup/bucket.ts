/**
 * Stores compressed backups in an S3 bucket, with rclone and in the layout of `directory.ts`. A bucket cannot rename a
 * directory, so a backup counts only while it has `files`, which is uploaded last and deleted first.
 * Spec: BACKUP-1
 */
import { basename, dirname, join } from "node:path";
import { isBucket } from "../config/backup-keys.ts";
import { runScript, type Job } from "../os/job.ts";
import { BackupDirectory, COMPRESSED_FILE, extract, type StoredBackup } from "./directory.ts";

/** The file in which setup stores the bucket's address and keys, as rclone's remote `s3`. */
const RCLONE_FILE = "/etc/interrex/s3.conf";

export function buildRcloneVariables(): Record<string, string> {
  return {
    RCLONE_CONFIG: process.env["RCLONE_CONFIG"] ?? RCLONE_FILE,
    RCLONE_LOG_LEVEL: "ERROR",
    RCLONE_LOG_FORMAT: "",
    RCLONE_CONTIMEOUT: "10s",
    RCLONE_TIMEOUT: "60s",
    RCLONE_RETRIES: "1",
    RCLONE_LOW_LEVEL_RETRIES: "4",
    // Without this, a listing takes one more request for each object.
    RCLONE_USE_SERVER_MODTIME: "true",
    // Version 1.60 would read each upload back by its version id, which Cloudflare R2 answers with 501.
    RCLONE_S3_NO_HEAD: "true",
  };
}

const BACKUPS = "/[0-9]*Z-*";

/** Makes `$1` a temporary copy of the complete backups, in which the data is an empty file. */
const COPY_SMALL_FILES = `copy=$(mktemp -d) && trap 'rm -rf "$copy"' EXIT && cd "$copy" &&
  rclone copy --max-depth 2 --filter '- ${COMPRESSED_FILE}' --filter '+ ${BACKUPS}/*' --filter '- *' "$1" . &&
  rclone lsf -R --max-depth 2 --files-only --include '${BACKUPS}/${COMPRESSED_FILE}' "$1" >.data || exit
  for name in *; do
    if test ! -e "$name/files"; then rm -rf "./$name"; elif grep -qxF "$name/${COMPRESSED_FILE}" .data; then : >"$name/${COMPRESSED_FILE}"; fi
  done
  set -- "$copy"`;

/** `workPath` is the directory in which a backup is made before it is stored in a bucket. */
export function openBackups(location: string, host: string, workPath = location): BackupDirectory {
  return isBucket(location) ? new BackupBucket(location, host, workPath) : new BackupDirectory(location, host);
}

function rclone(job: Job, ...args: string[]): Promise<string> {
  return job.run(["rclone", ...args], buildRcloneVariables());
}

class BackupBucket extends BackupDirectory {
  protected override async publish(job: Job, partial: string, finalPath: string): Promise<void> {
    await rclone(job, "copy", "--exclude", "/files", partial, finalPath);
    await rclone(job, "copyto", join(partial, "files"), join(finalPath, "files"));
    await this.discard(job);
  }

  protected override inspect(job: Job, script: string): Promise<string> {
    return runScript(job, `${COPY_SMALL_FILES}\n${script}`, [this.path], buildRcloneVariables());
  }

  /** This takes one request, because the agent's check waits for it only briefly. */
  override async newest(job: Job): Promise<string | null> {
    const name = (await this.#listNames(job)).complete.at(-1);
    return name === undefined ? null : join(this.path, name);
  }

  override async measure(job: Job, path: string): Promise<number> {
    return (JSON.parse(await rclone(job, "size", "--json", path)) as { bytes: number }).bytes;
  }

  /** A bucket has no locks. If retention deletes a backup during its restore, the restore fails. */
  override hold(): void {}

  /** The backup is downloaded first, so that a broken connection is not mistaken for a damaged backup. */
  override async unpack(job: Job, { path }: StoredBackup, directory: string): Promise<void> {
    const file = join(directory, `.${COMPRESSED_FILE}`);
    await rclone(job, "copyto", join(path, COMPRESSED_FILE), file);
    await extract(job, path, file, directory);
    await job.run(["rm", file]);
  }

  override async markVerified(job: Job, { path }: StoredBackup): Promise<void> {
    await runScript(job, 'date -u +%FT%TZ | rclone rcat "$1/proved"', [path], buildRcloneVariables());
  }

  override async remove(job: Job, { path }: StoredBackup): Promise<void> {
    await rclone(job, "deletefile", join(path, "files"));
  }

  /** Deletes what lacks `files`, unless it is newer than every complete backup: that may still be uploading. */
  override async sweep(job: Job): Promise<void> {
    const { all, complete } = await this.#listNames(job);
    for (const name of all)
      if (!complete.includes(name) && name < (complete.at(-1) ?? ""))
        await rclone(job, "delete", join(this.path, name));
  }

  /** Oldest first. */
  async #listNames(job: Job): Promise<{ all: string[]; complete: string[] }> {
    const listing = await rclone(
      job,
      "lsf",
      "-R",
      "--max-depth=2",
      "--files-only",
      `--include=${BACKUPS}/*`,
      this.path,
    );
    const paths = listing
      .split("\n")
      .filter((path) => /^\d{8}T\d{9}Z-/.test(path))
      .toSorted();
    const complete = paths.filter((path) => basename(path) === "files");
    return { all: [...new Set(paths.map((path) => dirname(path)))], complete: complete.map((path) => dirname(path)) };
  }
}
