/** One test host: systemd-nspawn boots the image under an overlay, in a network namespace and a control group of its own. */
import { execFileSync, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { copyFiles } from "../copy.ts";
import { notYet, until } from "../until.ts";
import { Disk } from "./disk.ts";
import { ENVIRONMENT } from "./image.ts";
import { STORAGE, type Storage } from "./storage.ts";

/** The exit status with which systemd-nspawn requests a reboot. */
const REBOOT = 133;
/** SIGRTMIN+5, which systemd treats like `systemctl reboot`. */
const REBOOT_SIGNAL = 39;
const COMMAND_MS = 300_000;

export interface Site {
  /** The name of the bridge's network namespace. It is also the prefix of the hosts' namespaces. */
  name: string;
  directory: string;
  image: string;
  /** Where cgroup2 is mounted. */
  cgroups: string;
  /** The directory of the hosts' own file systems, or null if they use this machine's. */
  disks: string | null;
  /** What the database hosts mount as `STORAGE`. */
  storage: Storage | null;
}

export interface HostCommandResult {
  status: number | null;
  /** Both stdout and stderr. */
  output: string;
}

/** The boot script. It runs in its own mount namespace, in which nspawn sees only cgroup2. */
const BOOT = `set -e
echo $$ > "$GROUP/cgroup.procs"
[ "$CGROUPS" = /sys/fs/cgroup ] || mount --bind "$CGROUPS" /sys/fs/cgroup
[ -z "$LOOP" ] || mount -o loop,noatime,discard "$LOOP" "$DISK"
[ -z "$SHARED" ] || mount -o loop,noatime,discard "$SHARED" "$SHARED_AT"
[ -z "$SAVED" ] || cp -a "$SAVED/." "$DISK/upper"
# Without xino, a directory on such a disk would get another inode number with each boot.
mount -t overlay overlay -o "xino=on,lowerdir=$IMAGE,upperdir=$DISK/upper,workdir=$DISK/work" "$DISK/root"
mkdir -p /run/systemd/nspawn
mount -t tmpfs tmpfs /run/systemd/nspawn
exec systemd-nspawn --boot --quiet --directory "$DISK/root" --register=no --keep-unit --capability=CAP_NET_ADMIN \\
  --resolv-conf=off --timezone=off --link-journal=no --console=read-only "$@"`;

export function ip(...args: string[]): string {
  return execFileSync("ip", args, { encoding: "utf8", timeout: 30_000, stdio: "pipe" });
}

function formatInterfaceConfig(address: string): string {
  return `auto eth0\niface eth0 inet static\n  address ${address}/24\n`;
}

export class Machine {
  readonly name: string;
  /** The same as `name`, except for a host that has replaced another. */
  readonly id: string;
  address: string;
  /** The bridge to which the host is connected. This survives a power-off. */
  bridge = "br0";
  /** The host's network namespace, which each boot creates again. */
  readonly namespace: string;
  readonly disk: Disk | null;
  /** A directory that `saveAs` has written. If it is set before the first boot, the host starts with those files. */
  template: string | null = null;
  readonly #site: Site;
  readonly #directory: string;
  readonly #group: string;
  #running: Promise<void> | null = null;
  #isPoweredOff = false;
  #isRemoved = false;
  #boots = 0;

  constructor(site: Site, name: string, address: string, id = name) {
    [this.#site, this.name, this.address, this.id] = [site, name, address, id];
    this.namespace = `${site.name}-${id}`;
    this.#directory = join(site.directory, id);
    this.#group = join(site.cgroups, this.namespace);
    for (const part of ["work", "root"]) mkdirSync(join(this.#directory, part), { recursive: true });
    const files = {
      hostname: `${name}\n`,
      hosts: `127.0.0.1 localhost\n127.0.1.1 ${name}\n::1 localhost\n`,
      "machine-id": `${randomUUID().replaceAll("-", "")}\n`,
      "network/interfaces.d/eth0": formatInterfaceConfig(address),
    };
    for (const [file, text] of Object.entries(files)) {
      const path = join(this.#directory, "upper/etc", file);
      mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
      writeFileSync(path, text);
    }
    this.disk = site.disks === null ? null : new Disk(join(site.disks, id), this.#directory);
  }

  async powerOn(): Promise<void> {
    if (this.#isRemoved) throw new Error(`${this.name} was removed`);
    this.#isPoweredOff = false;
    this.#running ??= this.#bootUntilPowerOff().finally(() => (this.#running = null));
    await this.#untilBooted();
  }

  /**
   * Disconnects the network first, so that peers get no FIN or RST, and then kills every process. The page cache is
   * lost only if the host has a `disk`.
   */
  async powerOff(): Promise<void> {
    const running = this.#running;
    if (running === null) return;
    this.#isPoweredOff = true;
    this.#unplug();
    this.disk?.losePower();
    const group = [join(this.#group, "payload"), this.#group].find((path) => existsSync(path));
    if (group !== undefined) writeFileSync(join(group, "cgroup.kill"), "1");
    await running;
  }

  /**
   * Powers the host off, and saves what was installed on it. Other hosts share its programs as a layer of their overlay.
   * They get copies of the rest, because an overlay cannot rename a directory of a lower layer.
   */
  async saveAs(template: string): Promise<void> {
    await this.type("rm -rf /var/log/journal/*");
    await this.powerOff();
    for (const [part, folders] of Object.entries({ shared: ["usr"], own: ["etc", "var"] })) {
      mkdirSync(join(template, part), { recursive: true, mode: 0o755 });
      await copyFiles(
        folders.map((folder) => join(this.#directory, "upper", folder)),
        join(template, part),
      );
    }
  }

  /** Powers the host off permanently. */
  async remove(): Promise<void> {
    this.#isRemoved = true;
    await this.powerOff();
  }

  /** Gives the running host another address, and takes the old one away. */
  async moveTo(address: string): Promise<void> {
    await this.type(
      "ifdown eth0; cat > /etc/network/interfaces.d/eth0; sync -f /etc; ifup eth0",
      formatInterfaceConfig(address),
    );
    this.address = address;
  }

  /** Freezes or resumes all processes of the host. Its kernel keeps responding to packets. */
  setFrozen(isFrozen: boolean): void {
    writeFileSync(join(this.#group, "payload/cgroup.freeze"), isFrozen ? "1" : "0");
  }

  /**
   * No command may run during the reboot: one that the final signals of the shutdown stop would keep the host from
   * exiting.
   */
  async reboot(): Promise<void> {
    const [before, init] = [this.#boots, this.#findInitPid()];
    if (init === null) throw new Error(`${this.name} is off`);
    process.kill(Number(init), REBOOT_SIGNAL);
    await until(
      `the shutdown of ${this.name}`,
      { deadlineMs: 180_000, everyMs: 50 },
      () => this.#boots > before || notYet(readFileSync(join(this.#directory, "console.log"), "utf8").slice(-2_000)),
    );
    await this.#untilBooted();
  }

  /** Runs a shell command as root. Does not throw if the command fails. */
  async run(command: string, input = "", timeoutMs = COMMAND_MS): Promise<HostCommandResult> {
    const init = this.#findInitPid();
    if (init === null) return { status: null, output: `${this.name} is off` };
    const enter = `echo $$ > "$0/payload/init.scope/cgroup.procs"; exec nsenter --target ${init} --all env -C /root bash -ec "$1" 2>&1`;
    const child = spawn("sh", ["-c", enter, this.#group, command], { env: ENVIRONMENT, timeout: timeoutMs });
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding("utf8").on("data", (text: string) => (output += text));
    child.stdin.on("error", () => {}).end(input);
    const [status] = (await once(child, "close")) as [number | null];
    if (child.killed) output += `\nThe test's timeout of ${timeoutMs / 1_000} s for a command has expired.`;
    return { status, output };
  }

  /** Runs a shell command as root and returns its output. Throws if the command fails. */
  async type(command: string, input = "", timeoutMs?: number): Promise<string> {
    const { status, output } = await this.run(command, input, timeoutMs);
    if (status !== 0) throw new Error(`${this.name}: ${command}: exit status ${status}\n${output}`);
    return output;
  }

  /** Returns the path under which this machine can reach a file of the running host. */
  pathOf(path: string): string {
    return `/proc/${this.#findInitPid() ?? "none"}/root${path}`;
  }

  async #untilBooted(): Promise<void> {
    await until(`the boot of ${this.name}`, { deadlineMs: 180_000, everyMs: 250 }, async () => {
      const { output } = await this.run("systemctl is-system-running");
      return /^(running|degraded)$/m.test(output) || notYet(output);
    });
  }

  async #bootUntilPowerOff(): Promise<void> {
    const { name: bridge, image, cgroups, directory } = this.#site;
    const layers = this.template === null ? image : `${this.template}/shared:${image}`;
    const env = { ...ENVIRONMENT, GROUP: this.#group, CGROUPS: cgroups, IMAGE: layers, DISK: this.#directory };
    const nspawn = { SYSTEMD_NSPAWN_UNIFIED_HIERARCHY: "1", SYSTEMD_NSPAWN_LOCK: "0" };
    const mac = `02:77:00:00:00:${this.address.split(".").at(-1)}`;
    const storage = this.name.startsWith("db") ? this.#site.storage : null;
    const args = [
      ...(storage ? ["--bind", `${storage.directory}:${STORAGE}`] : []),
      "--machine",
      this.name,
      "--network-namespace-path",
      `/run/netns/${this.namespace}`,
      "--bind-ro",
      `${directory}/share:/share`,
    ];
    for (let status: unknown = REBOOT; status === REBOOT && !this.#isPoweredOff;) {
      this.#boots += 1;
      mkdirSync(this.#group);
      ip("netns", "add", this.namespace);
      ip(
        "-n",
        bridge,
        "link",
        "add",
        this.id,
        "type",
        "veth",
        "peer",
        "name",
        "eth0",
        "address",
        mac,
        "netns",
        this.namespace,
      );
      ip("-n", bridge, "link", "set", this.id, "master", this.bridge, "up");
      const log = openSync(join(this.#directory, "console.log"), "a");
      const SAVED = this.template !== null && this.#boots === 1 ? `${this.template}/own` : undefined;
      const child = spawn("unshare", ["--mount", "sh", "-c", BOOT, "sh", ...args], {
        env: { ...env, ...nspawn, SAVED, LOOP: this.disk?.file, SHARED: storage?.file, SHARED_AT: storage?.directory },
        stdio: ["ignore", log, log],
      });
      closeSync(log);
      this.disk?.mountedBy(child);
      [status] = (await once(child, "exit")) as unknown[];
      this.#unplug();
      ip("netns", "del", this.namespace);
      await until(`the end of ${this.name}`, { deadlineMs: 60_000, everyMs: 20 }, () => removeGroup(this.#group));
      await this.disk?.untilUnmounted();
    }
  }

  #unplug(): void {
    try {
      ip("-n", this.#site.name, "link", "del", this.id);
    } catch {
      // The link has already been deleted.
    }
  }

  /** Returns the pid of the host's init process in this machine's PID namespace, or null if the host is off. */
  #findInitPid(): string | null {
    const read = (path: string): string => {
      try {
        return readFileSync(path, "utf8");
      } catch {
        return "";
      }
    };
    const pids = read(join(this.#group, "payload/init.scope/cgroup.procs")).split("\n").filter(Boolean);
    return pids.find((pid) => /^NSpid:.*\t1$/m.test(read(`/proc/${pid}/status`))) ?? null;
  }
}

function removeGroup(path: string): boolean {
  try {
    for (const entry of readdirSync(path, { withFileTypes: true }))
      if (entry.isDirectory()) removeGroup(join(path, entry.name));
    rmdirSync(path);
    return true;
  } catch {
    return false;
  }
}
