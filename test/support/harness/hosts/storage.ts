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
  #holder: ChildProcess | null = null;

  constructor(file: string, directory: string) {
    mkdirSync(directory, { mode: 0o755 });
    super(file, directory);
  }

  async mount(): Promise<void> {
    if (this.#holder) return;
    const words = ["--mount", "sh", "-c", HOLD, this.file, this.directory];
    const holder = spawn("unshare", words, { stdio: ["pipe", "pipe", "inherit"] });
    this.#holder = holder;
    this.mountedBy(holder);
    await once(holder.stdout, "data", { signal: AbortSignal.timeout(60_000) });
  }

  async unmount(): Promise<void> {
    this.#holder?.stdin?.end();
    await this.untilUnmounted();
  }
}
