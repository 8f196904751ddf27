/**
 * The binary log of a server that keeps it outside its data directory, as Debian's option file proposes. The server that
 * a rebuild starts uses the same place.
 */
import { constants, existsSync } from "node:fs";
import { chown, copyFile, link, readFile, rm, stat, statfs, writeFile } from "node:fs/promises";
import { basename, dirname, join, relative } from "node:path";
import { makeDirectory } from "../../../whole-file.ts";
import { logFiles } from "../binlog/files.ts";
import { readKept } from "../server/kept.ts";

export class LogOutside {
  readonly #index: string;
  readonly #listed: string;
  readonly #files: string[];
  readonly #kept: string;

  private constructor(log: { index: string; listed: string; files: string[] }, kept: string) {
    this.#index = log.index;
    this.#listed = log.listed;
    this.#files = log.files;
    this.#kept = kept;
  }

  /** Keeps the log in a new directory, `kept`. Null if it lies in the data directory, and is kept with that. */
  static async keep(dataDirectory: string, kept: string): Promise<LogOutside | null> {
    const { logIndex: index } = readKept(dataDirectory);
    if (index === null) return null;
    const files = (await logFiles(index, dataDirectory)).filter((file) =>
      relative(dataDirectory, file).startsWith(".."),
    );
    if (files.length === 0) return null;
    makeDirectory(kept);
    const log = new LogOutside({ index, listed: await readFile(index, "utf8"), files }, kept);
    try {
      await log.#keepAll();
    } catch (error) {
      await rm(kept, { recursive: true, force: true });
      throw error;
    }
    return log;
  }

  /** The copy is started next. MySQL would take the GTIDs of the old log for transactions that it has. */
  async clear(): Promise<void> {
    // An index that names a missing file prevents a start.
    if (existsSync(this.#index)) await writeFile(this.#index, "");
    for (const file of this.#files) await rm(file, { force: true });
  }

  /** The old server is started again: it finds its log where it was. */
  async putBack(): Promise<void> {
    for (const file of this.#files) {
      await rm(file, { force: true });
      await transfer(join(this.#kept, basename(file)), file);
    }
    await writeFile(this.#index, this.#listed);
    await rm(this.#kept, { recursive: true, force: true });
  }

  async #keepAll(): Promise<void> {
    const onOtherDisk = (await stat(this.#kept)).dev !== (await stat(dirname(this.#index))).dev;
    if (onOtherDisk) await this.#mustFit();
    for (const file of this.#files) await transfer(file, join(this.#kept, basename(file)));
  }

  async #mustFit(): Promise<void> {
    const sizes = await Promise.all(this.#files.map(async (file) => (await stat(file)).size));
    const bytes = sizes.reduce((sum, size) => sum + size, 0);
    const { bavail, bsize } = await statfs(this.#kept);
    if (bavail * bsize > bytes) return;
    const gigabytes = (bytes / 1e9).toFixed(1);
    throw new Error(`the old binary log needs ${gigabytes} GB in ${dirname(this.#kept)}, and there is less room`);
  }
}

/** On one disk both names lead to the same content, and one can be deleted. */
async function transfer(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch {
    await copyFile(from, to, constants.COPYFILE_EXCL);
    const { uid, gid } = await stat(from);
    await chown(to, uid, gid);
  }
}
