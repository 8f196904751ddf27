/** The one volume of a member's or router's container: what is where in it, its lock, and data that the base image has left there. */
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { undoExchange } from "../../engine/exchange.ts";
import { Deadline } from "../../os/deadline.ts";
import { namesIn, writeDurably } from "../../os/files.ts";
import { until } from "../../os/wait.ts";
import type { Host } from "../setup/host.ts";
import { lockState } from "../../os/lock.ts";
import { SetupError } from "../../os/file-changes.ts";

/** A container that was just killed may not have ended yet. */
const LOCK_MS = 3_000;
/** No database of MariaDB or MySQL has a directory with a hyphen, so none of these is mistaken for one. */
const OWN = /^(?:server-(?:data|options)\b|agent-(?:state|config)$|container\.lock$|lost\+found$)/;

/** Only the images set the variable. */
export function ownVolume(): Volume | null {
  const path = process.env["REX_VOLUME"];
  return path ? new Volume(path) : null;
}

/** Setup's view of a container. There all runs as the server's account, which sees what it needs. */
export function inVolume(host: Host, volume = ownVolume()): Host {
  if (volume === null) return host;
  const { configuration, state } = volume;
  const lockFile = join(configuration, "setup.lock");
  return { ...host, configuration, state, lockFile, isRoot: true, hasSystemd: false, container: {} };
}

export class Volume {
  readonly path: string;
  /** Below the mount point, because a rebuild puts a copy beside it. */
  readonly data: string;
  /** The last directory of option files that MariaDB and MySQL read. */
  readonly options: string;
  readonly state: string;
  readonly configuration: string;
  /** While this file is there, `data` holds only what an unfinished initialisation or copy has made. */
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

  /** No process of another container can be seen, so only the kernel's lock shows that none works here. Held until this process ends. */
  async open(): Promise<void> {
    if (!(await until({ everyMs: 250, deadline: new Deadline(LOCK_MS) }, () => lockState(this.path, "container"))))
      throw new SetupError([
        `the volume at ${this.path} is in use by another container. Nothing was changed.`,
        "Stop that container, or give this one a volume of its own.",
      ]);
    undoExchange(this.data);
    for (const each of [this.options, this.state, this.configuration])
      mkdirSync(each, { recursive: true, mode: 0o700 });
  }

  /** Throws if the data directory cannot be read. */
  get hasData(): boolean {
    return !existsSync(this.#unfinished) && namesIn(this.data).length > 0;
  }

  /** Leaves an empty data directory, whose content is given up unless `finish` follows. Call it only without `hasData`. */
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

  /** The data directories of the base image in this volume. `mark`: a file that each has. */
  formerData(mark: string): string[] {
    if (existsSync(this.#moving) || existsSync(join(this.path, mark))) return [this.path];
    const children = this.#othersNames().map((name) => join(this.path, name));
    // PostgreSQL's image has its data in 18/docker from that version on, and many set PGDATA to a directory in the volume.
    const places = children.flatMap((child) => [child, join(child, "docker")]);
    return places.filter((place) => existsSync(join(place, mark)));
  }

  /** Makes one of `formerData` the data directory, by renames alone. After an interruption it is found again. */
  takeOver(former: string): void {
    this.begin();
    this.finish();
    if (former === this.path) {
      mkdirSync(this.#moving, { recursive: true, mode: 0o700 });
      syncDirectory(this.path);
      for (const name of this.#othersNames()) renameSync(join(this.path, name), join(this.#moving, name));
      syncDirectory(this.#moving);
    }
    renameSync(former === this.path ? this.#moving : former, this.data);
    syncDirectory(this.path);
  }

  #othersNames(): string[] {
    return readdirSync(this.path).filter((name) => !OWN.test(name));
  }
}
