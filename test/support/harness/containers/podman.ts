/**
 * Runs Debian's podman isolated from the machine: with its own storage and configuration, and in its own network, mount
 * and PID namespaces. Its bridges, NAT rules and published ports exist only there. No registry can be reached, and
 * everything ends with this process.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { makeTempdir } from "../tempdir.ts";

const COMMAND_TIMEOUT_MS = 300_000;
const ROOT = join(import.meta.dirname, "../../../..");
const CGROUPS = "/sys/fs/cgroup";

/**
 * Normally udev gives each bridge a fixed MAC address. Without one, the bridge's address changes as containers start
 * and stop, and the other containers lose their gateway.
 */
const BRIDGE_ADDRESS = "02:00:00:00:00:01";

/**
 * The script of the namespaces' first process. It exits when its stdin closes, and the kernel then kills all other
 * processes there.
 */
const INIT_SCRIPT = `set -e
mount --bind "$0" /etc/resolv.conf
for place in /run /dev/shm /var/lib; do mount -t tmpfs tmpfs $place; done
ip link set lo up
ip -oneline monitor link | while read -r _ name rest; do
  case "$name $rest" in *${BRIDGE_ADDRESS}*) ;; podman*) ip link set "\${name%:}" address ${BRIDGE_ADDRESS} || true ;; esac
done >/dev/null 2>&1 &
echo ready
exec catatonit -- cat`;

/**
 * This selects runc because crun does not work with the hybrid layout of cgroup v1. It lowers the ulimits because
 * podman's defaults may exceed what the machine allows.
 */
const containersConf = (directory: string): string => `[containers]
default_ulimits = ["nofile=16384:16384", "nproc=16384:16384"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
image_copy_tmp_dir = "${directory}"
[network]
network_backend = "netavark"
network_config_dir = "${directory}/networks"
`;

const storageConf = (directory: string): string => `[storage]
driver = "overlay"
graphroot = "${directory}/storage"
runroot = "/run/containers/storage"
`;

export interface PodmanResult {
  status: number | null;
  stdout: string;
  /** Standard output, then standard error. */
  output: string;
}

interface PodmanRunOptions {
  /** The default is the root of the checkout. */
  cwd?: string;
  env?: Record<string, string>;
}

export class Podman {
  /** The directory of podman's storage. Tests may put their own files there. */
  readonly directory: string;
  readonly #init: ChildProcess;
  readonly #isKept: boolean;

  private constructor(directory: string, init: ChildProcess, isKept: boolean) {
    [this.directory, this.#init, this.#isKept] = [directory, init, isKept];
  }

  /** Needs root. `close` removes images and volumes, unless `kept` names a directory for them. */
  static async open(kept?: string): Promise<Podman> {
    const directory = kept ?? makeTempdir();
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, "containers.conf"), containersConf(directory));
    writeFileSync(join(directory, "storage.conf"), storageConf(directory));
    writeFileSync(join(directory, "registries.conf"), "");
    // This address is reserved for documentation and has no route, so only the containers' names resolve.
    const resolver = join(directory, "resolv.conf");
    writeFileSync(resolver, "nameserver 192.0.2.53\n");
    const namespaceFlags = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    const init = spawn("unshare", [...namespaceFlags, "sh", "-c", INIT_SCRIPT, resolver], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    const isReady = await Promise.race([
      once(init.stdout, "data").then(() => true),
      once(init, "exit").then(() => false),
    ]);
    if (!isReady) throw new Error("podman's namespaces cannot be made: that needs root, and `.ci/install --all`");
    return new Podman(directory, init, kept !== undefined);
  }

  /** Starts a program in the namespaces, where `podman` and `podman-compose` work, and published ports are on 127.0.0.1. */
  spawn(args: string[], { cwd = ROOT, env }: PodmanRunOptions = {}, stdio: "pipe" | "inherit" = "pipe"): ChildProcess {
    const { pid } = this.#init;
    const first = readFileSync(`/proc/${pid}/task/${pid}/children`, "ascii").trim();
    return spawn("nsenter", ["--target", first, "--net", "--mount", "--pid", `--wdns=${cwd}`, ...args], {
      stdio,
      env: {
        PATH: `${process.env["PATH"]}:/usr/sbin`,
        HOME: this.directory,
        LANG: "C.UTF-8",
        CONTAINERS_CONF: join(this.directory, "containers.conf"),
        CONTAINERS_STORAGE_CONF: join(this.directory, "storage.conf"),
        CONTAINERS_REGISTRIES_CONF: join(this.directory, "registries.conf"),
        ...env,
      },
    });
  }

  /** Runs a shell command in the namespaces. Does not throw if the command fails. */
  async attempt(line: string, options: PodmanRunOptions = {}): Promise<PodmanResult> {
    const limit = ["timeout", "--kill-after=5", String(COMMAND_TIMEOUT_MS / 1_000)];
    const child = this.spawn([...limit, "bash", "-o", "pipefail", "-ec", line], options);
    child.stdin?.end();
    const [stdout, stderr] = await Promise.all([read(child.stdout), read(child.stderr), once(child, "exit")]);
    return { status: child.exitCode, stdout, output: stdout + stderr };
  }

  /** Runs a shell command in the namespaces and returns its stdout. Throws if the command fails. */
  async type(line: string, options: PodmanRunOptions = {}): Promise<string> {
    const { status, stdout, output } = await this.attempt(line, options);
    if (status !== 0) throw new Error(`\`${line}\` ended with status ${status}:\n${output}`);
    return stdout.trim();
  }

  async close(): Promise<void> {
    // This makes podman remove the containers' cgroups, which would outlive the namespaces.
    await this.attempt("podman rm --all --force --time 0");
    const ended = once(this.#init, "exit");
    this.#init.stdin?.end();
    await ended;
    removeEmptyGroups();
    if (!this.#isKept) rmSync(this.directory, { recursive: true, force: true });
  }
}

async function read(stream: Readable | null): Promise<string> {
  return stream ? text(stream) : "";
}

function removeEmptyGroups(): void {
  const parents = ["", ...readdirSync(CGROUPS)].map((name) => join(CGROUPS, name, "libpod_parent"));
  for (const path of parents.flatMap((parent) => [join(parent, "conmon"), parent])) {
    try {
      rmdirSync(path);
    } catch {
      // The cgroup does not exist, or another podman uses it.
    }
  }
}
