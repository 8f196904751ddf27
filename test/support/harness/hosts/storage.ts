/**
 * A file system that several hosts mount, as they would mount an NFS export. A process keeps it mounted in its own
 * mount namespace, so it is unmounted when the tests end. Each host's `mount` reuses that process's loop device, so the
 * hosts share one page cache.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { Disk } from "./disk.ts";

export const STORAGE = "/mnt/backups";

/** The script unfreezes the file system before it exits, because a frozen file system would outlive its last mount. */
const HOLD = 'mount -o loop,noatime,discard "$0" "$1" && echo && cat; fsfreeze --unfreeze "$1" 2>/dev/null';

export class Storage extends Disk {
  #mounter: ChildProcess | null = null;

  constructor(file: string, directory: string) {
    mkdirSync(directory, { mode: 0o755 });
    super(file, directory);
  }

  async mount(): Promise<void> {
    if (this.#mounter) return;
    const args = ["--mount", "sh", "-c", HOLD, this.file, this.directory];
    const mounter = spawn("unshare", args, { stdio: ["pipe", "pipe", "inherit"] });
    this.#mounter = mounter;
    this.mountedBy(mounter);
    await once(mounter.stdout, "data", { signal: AbortSignal.timeout(60_000) });
  }

  async unmount(): Promise<void> {
    this.#mounter?.stdin?.end();
    await this.untilUnmounted();
  }
}
