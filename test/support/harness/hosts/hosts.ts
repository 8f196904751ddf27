/**
 * The hosts that the installation pages describe, each with a real systemd. They can reach each other, and nothing
 * else.
 */
import { execFileSync } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { isInstalled } from "../../../../scripts/fetch/cache.mjs";
import { makeDirectoryForDisks } from "./disk.ts";
import { hostImage } from "./image.ts";
import { ip, Machine, type Site } from "./machine.ts";
import { Network } from "./network.ts";
import { Storage } from "./storage.ts";

const NAMES = ["mon1", "db1", "db2", "db3", "app1", "mon2", "db4"] as const;
export type HostName = (typeof NAMES)[number];

/** Returns why this machine cannot run such hosts, or null if it can. */
export function whyNoHosts(): string | null {
  if (process.getuid?.() !== 0) return "they need root";
  if (!["debootstrap", "systemd-nspawn"].every((program) => isInstalled(program)))
    return "apt-get install debootstrap systemd-container iproute2";
  return findCgroupMount() === "" ? "they need cgroup2" : null;
}

function findCgroupMount(): string {
  try {
    return execFileSync("findmnt", ["-nf", "-t", "cgroup2", "-o", "TARGET"], { encoding: "utf8" }).trim();
  } catch {
    return "";
  }
}

export interface HostOptions {
  /** Adds mon2, the host of the standby coordinator. */
  hasStandby?: boolean;
  /** Adds db4, a fourth database host. */
  hasFourth?: boolean;
  /** Gives each host its own file system, and the database hosts a shared one. Tests can make any of them fail. */
  hasDisks?: boolean;
  /** Starts only these hosts. */
  only?: HostName[];
}

export class Hosts {
  /** Holds the hosts' files, and is removed with them. */
  readonly directory: string;
  /** Every host sees this directory as /share. */
  readonly share: string;
  readonly at: Record<HostName, Machine>;
  /** The hosts that `powerOn` starts. */
  readonly all: Machine[];
  readonly network: Network;
  readonly storage: Storage | null;
  readonly #site: Site;
  readonly #replaced: Machine[] = [];

  constructor({ hasStandby = false, hasFourth = false, hasDisks = false, only = [...NAMES] }: HostOptions = {}) {
    const image = hostImage();
    // This is in /var/tmp because an overlay mount needs a disk file system.
    const directory = mkdtempSync("/var/tmp/interrex-hosts-");
    this.directory = directory;
    const disks = hasDisks ? makeDirectoryForDisks() : null;
    const storage = disks === null ? null : new Storage(join(disks, "storage"), join(directory, "storage"));
    this.storage = storage;
    this.#site = { name: `rex${directory.slice(-6)}`, directory, image, cgroups: findCgroupMount(), disks, storage };
    this.network = new Network(this.#site);
    this.share = join(directory, "share");
    mkdirSync(this.share);
    chmodSync(this.share, 0o755);
    const machines = NAMES.map((name, index) => [name, new Machine(this.#site, name, `10.77.0.${10 + index}`)]);
    this.at = Object.fromEntries(machines) as Record<HostName, Machine>;
    this.all = Object.values(this.at).filter(
      ({ name }) => only.includes(name as HostName) && (hasStandby || name !== "mon2") && (hasFourth || name !== "db4"),
    );
    ip("netns", "add", this.#site.name);
    ip("-n", this.#site.name, "link", "add", "br0", "up", "type", "bridge");
  }

  async powerOn(): Promise<void> {
    await this.storage?.mount();
    await Promise.all(this.all.map((machine) => machine.powerOn()));
  }

  /**
   * Boots a fresh host under the name of an existing one, which is left as it is. The old host must be off if both have
   * the same address.
   */
  async replace(name: HostName, address = this.at[name].address): Promise<Machine> {
    const old = this.at[name];
    const fresh = new Machine(this.#site, name, address, `${name}-${this.#replaced.push(old)}`);
    this.at[name] = fresh;
    this.all[this.all.indexOf(old)] = fresh;
    await fresh.powerOn();
    return fresh;
  }

  /** Leaves nothing behind but the image. */
  async remove(): Promise<void> {
    // This comes first, because a process that is writing to stalled storage cannot be killed.
    this.storage?.losePower();
    await Promise.all([...Object.values(this.at), ...this.#replaced].map((machine) => machine.remove()));
    await this.storage?.unmount();
    await this.network.stop();
    ip("netns", "del", this.#site.name);
    for (const path of [this.#site.directory, this.#site.disks])
      if (path !== null) rmSync(path, { recursive: true, force: true });
  }
}
