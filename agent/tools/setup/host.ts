/** The host as setup and removal see it: where files are, and how programs are run. Tests provide their own. */
import { existsSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { agentChecks } from "../check/check.ts";
import { readConfig } from "../../config/config.ts";
import { runQuick } from "../../os/programs.ts";
import { hostPath, SetupError } from "../../os/file-changes.ts";
import type { EngineCheck } from "../../engine/requirements.ts";

const COMMAND_TIMEOUT_MS = 120_000;

export interface Host {
  /**
   * Tests use this to put a prefix before every path that a package or the system defines. It is empty on a real host.
   */
  root: string;
  /** The directory of Interrex's own configuration: `agent.toml`, the token and `before.json`. */
  configuration: string;
  state: string;
  /** Any command that changes this host locks this file. */
  lockFile: string;
  /** The directory for the administrator's systemd units. */
  units: string;
  /** All other unit directories, in systemd's search order. */
  packagedUnits: readonly string[];
  /** The absolute paths of this Node and this `rex`, which the units start. */
  node: string;
  rex: string;
  isRoot: boolean;
  hasSystemd: boolean;
  /**
   * Set only inside a container, where `rex agent container` starts the agent and, before the bootstrap, the server.
   */
  container?: { restartServer?: () => Promise<void> };
  /** How long setup waits for an agent or a coordinator that it has started. */
  startTimeoutMs: number;
  run: (program: string, args: readonly string[]) => Promise<ProgramResult>;
  /** Runs the agent's checks with a configuration file. Throws a ConfigError if the file cannot be used. */
  check: (file: string) => Promise<EngineCheck[]>;
  /** `write` prints to the operator's stdout, and `writeError` to stderr. */
  write: (text: string) => void;
  writeError: (text: string) => void;
}

export interface ProgramResult {
  /** Null if the program could not be started, or a signal ended it. */
  status: number | null;
  stdout: string;
  stderr: string;
}

/** Describes the host on which this process runs. `rex` is the path of the program that was called. */
export function thisHost(rex: string): Host {
  return {
    root: "",
    configuration: "/etc/interrex",
    state: "/var/lib/interrex",
    lockFile: "/run/interrex-setup.lock",
    units: "/etc/systemd/system",
    packagedUnits: ["/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"],
    node: process.execPath,
    rex,
    isRoot: process.getuid?.() === 0,
    hasSystemd: existsSync("/run/systemd/system"),
    startTimeoutMs: 30_000,
    run: runProgram,
    check: (file) => agentChecks(readConfig(file)),
    write: (text) => void process.stdout.write(text),
    writeError: (text) => void process.stderr.write(text),
  };
}

export async function runProgram(file: string, args: readonly string[]): Promise<ProgramResult> {
  // The output of programs is parsed here, so it must always be in one language.
  const env = { ...process.env, LC_ALL: "C" };
  const { status, stdout, stderr, how } = await runQuick({ file, args, env }, { timeoutMs: COMMAND_TIMEOUT_MS });
  return { status, stdout, stderr: stderr || (status === null ? `${file}: ${how}` : "") };
}

/** Debian can have dnf too, so apt-get is preferred. */
export function detectPackageManager(host: Host): "apt-get" | "dnf" {
  const has = (program: string) => existsSync(hostPath(host, `/usr/bin/${program}`));
  return has("dnf") && !has("apt-get") ? "dnf" : "apt-get";
}

/** `packages` must have the same names on Debian and Red Hat. */
export function buildNotInstalledError(host: Host, program: string, packages: string): SetupError {
  const command = `${detectPackageManager(host)} install ${packages}`;
  return new SetupError([`${program} is not installed: run \`${command}\`, then run this command again`]);
}

/** Runs a program as the server's account. In a container this process already runs as that account. */
export function runAs(host: Host, account: string, [program = "", ...args]: readonly string[]): Promise<ProgramResult> {
  return host.container ? host.run(program, args) : host.run("runuser", ["-u", account, "--", program, ...args]);
}

/** Returns a key that is the same for every path to a directory, even through symbolic links. */
export function getDirectoryId(host: Pick<Host, "root">, directory: string): string {
  const path = resolve(hostPath(host, directory));
  try {
    const { dev, ino } = statSync(path);
    return `${dev}:${ino}`;
  } catch {
    return path;
  }
}

export const agentFile = (host: Host): string => join(host.configuration, "agent.toml");
export const tokenFile = (host: Host): string => join(host.configuration, "token");
/** Stores the egress proxy of the shell in which setup was run, because a unit does not see that shell's variables. */
export const proxyFile = (host: Host): string => join(host.configuration, "proxy.env");
/** The address and the keys of the bucket that MariaDB and MySQL back up to. */
export const rcloneFile = (host: Host): string => join(host.configuration, "s3.conf");
export const caFile = (host: Host): string => join(host.configuration, "ca.pem");
/** The passwords of the accounts with which the agents of MariaDB and MySQL log in. */
export const passwordsFile = (host: Host): string => join(host.configuration, "passwords");
