/**
 * A test host's own file system, stored in a file. It is mounted only in that host's mount namespace, so it is
 * unmounted when the host ends.
 */
import { execFile, execFileSync, spawnSync, type ChildProcess } from "node:child_process";
import { existsSync, mkdtempSync, rmSync, statfsSync } from "node:fs";
import { freemem } from "node:os";
import { promisify } from "node:util";
import { notYet, until } from "../until.ts";

const SIZE = "4G";
const EXEC_OPTIONS = { timeout: 120_000 };
/**
 * A Perl script that calls the ioctl EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH, which stops the file system
 * without flushing anything.
 */
const SHUT_DOWN = 'open(D, "<", $ARGV[0]) && ioctl(D, 0x8004587d, $flags = pack("L", 2)) or die "$!"';
/** An fallocate that asks for too much takes nearly all free space. `head` then fills the rest. */
const FILL = `export LC_ALL=C; : > "$0/rest"; fallocate -l ${SIZE} "$0/large"; head -c ${SIZE} /dev/zero 2>&1 > "$0/rest" | grep -q "No space"`;

const run = promisify(execFile);

const PLENTY_BYTES = 12 * 2 ** 30;

/**
 * Puts the disks in memory if there is enough, because other work on the machine's disk would stall all hosts at once.
 */
export function makeDirectoryForDisks(): string {
  const { bavail, bsize } = statfsSync("/dev/shm");
  return mkdtempSync(`${Math.min(freemem(), bavail * bsize) > PLENTY_BYTES ? "/dev/shm" : "/var/tmp"}/interrex-disks-`);
}

export class Disk {
  readonly file: string;
  readonly directory: string;
  #mounter: ChildProcess | null = null;

  /** Creates the file system in `file`, with the contents of the directory over which it will be mounted. */
  constructor(file: string, directory: string) {
    this.file = file;
    this.directory = directory;
    execFileSync("mkfs.ext4", ["-q", "-m", "0", "-d", directory, file, SIZE], EXEC_OPTIONS);
  }

  mountedBy(mounter: ChildProcess): void {
    this.#mounter = mounter;
  }

  async untilUnmounted(): Promise<void> {
    this.#mounter = null;
    await until(`the release of ${this.file}`, { deadlineMs: 60_000, everyMs: 100 }, async () => {
      const { stdout } = await run("losetup", ["--associated", this.file], EXEC_OPTIONS);
      return stdout === "" || notYet(stdout);
    });
  }

  /** While the disk is stalled, every write hangs, and not even SIGKILL ends the writing process. */
  setStalled(isStalled: boolean): void {
    execFileSync("fsfreeze", [isStalled ? "--freeze" : "--unfreeze", this.#pathOnDisk], EXEC_OPTIONS);
  }

  async setFull(isFull: boolean): Promise<void> {
    if (isFull) await run("sh", ["-c", FILL, this.#pathOnDisk], EXEC_OPTIONS);
    else for (const file of ["large", "rest"]) rmSync(`${this.#pathOnDisk}/${file}`, { force: true });
  }

  /** Simulates a power failure: data that has not been synced is lost. */
  losePower(): void {
    if (!existsSync(this.#pathOnDisk)) return;
    // The exit status is ignored, because this fails unless the disk was stalled.
    spawnSync("fsfreeze", ["--unfreeze", this.#pathOnDisk], EXEC_OPTIONS);
    execFileSync("perl", ["-e", SHUT_DOWN, this.#pathOnDisk], EXEC_OPTIONS);
  }

  /**
   * A directory that exists only on this file system. The mount point itself would be dangerous to use: if the disk
   * were not mounted, it would refer to the machine's own file system.
   */
  get #pathOnDisk(): string {
    return `/proc/${this.#mounter?.pid ?? "none"}/root${this.directory}/lost+found`;
  }
}
