/**
 * Backups in `backup_directory`. Each is a directory `TIME-HOST`, with the tool's copy in `data` and a list of its files in
 * `files`. It gets that name only when all of it is on disk.
 *
 * Programs do all the work there, as the server's account: a network file system may hang, and may refuse root.
 */
import { join } from "node:path";
import type { Job } from "../engine/backup-driver.ts";
import { runScript } from "./job.ts";
import type { Space } from "./space.ts";

const LIST_FILES = String.raw`find data -type f -printf '%s %p\n' | sort`;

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
  async complete(job: Job): Promise<string> {
    const whole = join(this.path, `${new Date().toISOString().replaceAll(/[-:.]/g, "")}-${this.#host}`);
    const script = `set -e; cd "$1"; ${LIST_FILES} >files
      test -s files || { echo 'no file was written to $INTERREX_TARGET_DIRECTORY'; exit 1; }
      find . ! -type l -exec sync {} +; mv -T "$1" "$2"; sync ..`;
    await runScript(job, script, [this.#partial, whole]);
    return whole;
  }

  /** The path of the newest backup; null if there is none. */
  async newest(job: Job): Promise<string | null> {
    const script = `cd "$1" && ls | grep -E '^[0-9]{8}T[0-9]{9}Z-' | tail -n 1`;
    const name = (await runScript(job, script, [this.path])).trim();
    return name === "" ? null : join(this.path, name);
  }

  /** The same, and rejects unless it still has all its files. */
  async newestWhole(job: Job): Promise<string> {
    const backup = await this.newest(job);
    if (backup === null)
      throw new Error(`${this.path} holds no backup: make one, or mount the directory that all members share`);
    await runScript(job, `cd "$1" && test -s files && test "$(${LIST_FILES})" = "$(cat files)"`, [backup]).catch(() => {
      throw new Error(`${backup} is incomplete, or was changed: move it away, or make a new backup`);
    });
    return backup;
  }

  async space(job: Job): Promise<Space> {
    const told = await job.run(["stat", "-f", "-c", "%a %b %S", this.path]);
    const [free = 0, all = 0, block = 0] = told.split(" ").map(Number);
    return { freeBytes: free * block, sizeBytes: all * block };
  }
}

/** Files may come and go meanwhile. */
export async function bytesIn(job: Job, paths: readonly string[]): Promise<number> {
  return Number.parseInt(await runScript(job, 'du -sbc "$@" 2>/dev/null | tail -n 1', paths), 10) || 0;
}
