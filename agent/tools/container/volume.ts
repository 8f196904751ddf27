/**
 * The single volume of a member's or router's container: its layout, its lock, and data that the base image has left in
 * it.
 */
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { undoExchange } from "../../engine/exchange.ts";
import { Deadline } from "../../os/deadline.ts";
import { listIfExists, writeDurably } from "../../os/files.ts";
import { until } from "../../os/wait.ts";
import type { Host } from "../setup/host.ts";
import { lockState } from "../../os/lock.ts";
import { SetupError } from "../../os/file-changes.ts";

/** How long to wait for the lock. A container that was just killed may not have exited yet. */
const LOCK_TIMEOUT_MS = 3_000;
/**
 * Matches the entries of the volume that are not data left by the base image: Interrex's own files, and lost+found. No
 * database directory can match, because MariaDB and MySQL never put a hyphen into its name.
 */
const RESERVED_NAMES = /^(?:server-(?:data|options)\b|agent-(?:state|config)$|container\.lock$|lost\+found$)/;

/** Returns null outside a container. Only Interrex's images set REX_VOLUME. */
export function ownVolume(): Volume | null {
  const path = process.env["REX_VOLUME"];
  return path ? new Volume(path) : null;
}

/**
 * Adapts `host` for setup in a container. There everything runs as the server's account, which has all the access that
 * setup needs, so it counts as root.
 */
export function inVolume(host: Host, volume = ownVolume()): Host {
  if (volume === null) return host;
  const { configuration, state } = volume;
  const lockFile = join(configuration, "setup.lock");
  return { ...host, configuration, state, lockFile, isRoot: true, hasSystemd: false, container: {} };
}

export class Volume {
  readonly path: string;
  /**
   * The data directory. It is a subdirectory of the mount point, because a rebuild creates a second data directory next
   * to it.
   */
  readonly data: string;
  /** The directory of option files that MariaDB and MySQL read after all others. */
  readonly options: string;
  readonly state: string;
  readonly configuration: string;
  /** While this file exists, `data` holds only the remains of an unfinished initialisation or copy. */
  readonly #unfinished: string;
  readonly #moving: string;

  constructor(path: string) {
    this.path = path;
    this.data = join(path, "server-data");
    this.options = join(path, "server-options");
    this.state = join(path, "agent-state");
    this.configuration = join(path, "agent-config");
    this.#unfinished = `${this.data}.unfinished`;
    this.#moving = `${this.data}.moving`;
  }

  /**
   * Locks the volume until this process exits. Processes of other containers are invisible, so only a kernel lock shows
   * that none of them uses the volume.
   */
  async open(): Promise<void> {
    if (
      !(await until({ everyMs: 250, deadline: new Deadline(LOCK_TIMEOUT_MS) }, () => lockState(this.path, "container")))
    )
      throw new SetupError([
        `the volume at ${this.path} is in use by another container. Nothing was changed.`,
        "Stop that container, or give this one a volume of its own.",
      ]);
    undoExchange(this.data);
    for (const each of [this.options, this.state, this.configuration])
      mkdirSync(each, { recursive: true, mode: 0o700 });
  }

  /**
   * Whether the data directory has content, other than the remains of an unfinished initialisation or copy. Throws if
   * it cannot be read.
   */
  get hasData(): boolean {
    return !existsSync(this.#unfinished) && listIfExists(this.data).length > 0;
  }

  /**
   * Creates an empty data directory, whose content is discarded later unless `finish` is called. Throws if the volume
   * has data.
   */
  begin(): void {
    if (this.hasData) throw new RangeError(`${this.data} holds data`);
    writeDurably(this.#unfinished, "");
    for (const each of [this.data, this.options]) {
      rmSync(each, { recursive: true, force: true });
      mkdirSync(each, { mode: 0o700 });
    }
  }

  finish(): void {
    rmSync(this.#unfinished, { force: true });
    syncDirectory(this.path);
  }

  /**
   * Finds the data directories that the base image has left in this volume. `mark` names a file that every data
   * directory has.
   */
  formerData(mark: string): string[] {
    if (existsSync(this.#moving) || existsSync(join(this.path, mark))) return [this.path];
    const children = this.#listForeignNames().map((name) => join(this.path, name));
    // From version 18 on, PostgreSQL's image keeps its data in 18/docker. Many users also set PGDATA to a subdirectory
    // of the volume.
    const candidates = children.flatMap((child) => [child, join(child, "docker")]);
    return candidates.filter((directory) => existsSync(join(directory, mark)));
  }

  /**
   * Moves `former`, a directory that `formerData` has found, to `data`. It only renames, and never copies. If this is
   * interrupted, `formerData` finds the data again.
   */
  takeOver(former: string): void {
    this.begin();
    this.finish();
    if (former === this.path) {
      mkdirSync(this.#moving, { recursive: true, mode: 0o700 });
      syncDirectory(this.path);
      for (const name of this.#listForeignNames()) renameSync(join(this.path, name), join(this.#moving, name));
      syncDirectory(this.#moving);
    }
    renameSync(former === this.path ? this.#moving : former, this.data);
    syncDirectory(this.path);
  }

  #listForeignNames(): string[] {
    return readdirSync(this.path).filter((name) => !RESERVED_NAMES.test(name));
  }
}
