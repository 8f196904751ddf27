/** A test host's own file system, in a file. It is mounted only in that host's mount namespace, and so ends with the host. */
import { execFile, execFileSync, spawnSync, type ChildProcess } from "node:child_process";
import { existsSync, mkdtempSync, rmSync, statfsSync } from "node:fs";
import { freemem } from "node:os";
import { promisify } from "node:util";
import { notYet, until } from "../until.ts";

const SIZE = "4G";
const LIMIT = { timeout: 120_000 };
/** EXT4_IOC_SHUTDOWN, with EXT4_GOING_FLAGS_NOLOGFLUSH. */
const SHUT_DOWN = 'open(D, "<", $ARGV[0]) && ioctl(D, 0x8004587d, $flags = pack("L", 2)) or die "$!"';
/** A request that is too large takes what there is, or nearly. */
const FILL = `export LC_ALL=C; : > "$0/rest"; fallocate -l ${SIZE} "$0/large"; head -c ${SIZE} /dev/zero 2>&1 > "$0/rest" | grep -q "No space"`;

const run = promisify(execFile);

const PLENTY_BYTES = 12 * 2 ** 30;

/** In memory if there is plenty: other work on the machine's disk would stall all hosts at once. */
export function makeDirectoryForDisks(): string {
  const { bavail, bsize } = statfsSync("/dev/shm");
  return mkdtempSync(`${Math.min(freemem(), bavail * bsize) > PLENTY_BYTES ? "/dev/shm" : "/var/tmp"}/interrex-disks-`);
}

export class Disk {
  readonly file: string;
  readonly directory: string;
  #holder: ChildProcess | null = null;

  /** Makes the file with the contents of the directory, over which it is to be mounted. */
  constructor(file: string, directory: string) {
    this.file = file;
    this.directory = directory;
    execFileSync("mkfs.ext4", ["-q", "-m", "0", "-d", directory, file, SIZE], LIMIT);
  }

  mountedBy(holder: ChildProcess): void {
    this.#holder = holder;
  }

  async untilUnmounted(): Promise<void> {
    this.#holder = null;
    await until(`the release of ${this.file}`, { deadlineMs: 60_000, everyMs: 100 }, async () => {
      const { stdout } = await run("losetup", ["--associated", this.file], LIMIT);
      return stdout === "" || notYet(stdout);
    });
  }

  /** Every write hangs, and not even SIGKILL ends its process. */
  setStalled(isStalled: boolean): void {
    execFileSync("fsfreeze", [isStalled ? "--freeze" : "--unfreeze", this.#inside], LIMIT);
  }

  async setFull(isFull: boolean): Promise<void> {
    if (isFull) await run("sh", ["-c", FILL, this.#inside], LIMIT);
    else for (const file of ["large", "rest"]) rmSync(`${this.#inside}/${file}`, { force: true });
  }

  /** What has not been synced is lost. */
  losePower(): void {
    if (!existsSync(this.#inside)) return;
    // This fails unless it was stalled.
    spawnSync("fsfreeze", ["--unfreeze", this.#inside], LIMIT);
    execFileSync("perl", ["-e", SHUT_DOWN, this.#inside], LIMIT);
  }

  /** A directory that only this file system has: were it not mounted, the mount point would name the machine's own. */
  get #inside(): string {
    return `/proc/${this.#holder?.pid ?? "none"}/root${this.directory}/lost+found`;
  }
}
