/**
 * Interrex as people install it: packed or from git, into an empty folder that root owns, and run from there by an account
 * that may write nothing in it.
 */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { Created, Status } from "#shared/protocol/api.ts";
import { LAYOUT_VERSION } from "../../../agent/connector/carrier/slots.ts";
import { notYet, until } from "../../support/harness/until.ts";

const ROOT = join(import.meta.dirname, "../../..");
const INSTALL_MS = 600_000;
/** These tests give way to those of servers, and can be left without a core for a long time. */
const COMMAND_MS = 60_000;
const POLL_LIMITS = { deadlineMs: 20_000, everyMs: 50 };
/** Whoever runs the tests as root runs the installed package as nobody. */
const NOBODY = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};

interface Manifest {
  version: string;
  devDependencies: Record<string, string>;
}

const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as Manifest;

/** All accounts may look in here. */
let scratch: string;

async function run(program: string, words: string[], options: { cwd: string; timeout?: number }): Promise<string> {
  const { stdout } = await promisify(execFile)(program, words, { timeout: INSTALL_MS, ...options });
  return stdout;
}

/** Installs into an empty folder, which nobody may change from then on; returns the folder of the package. */
async function install(folder: string, what: string): Promise<string> {
  const directory = join(scratch, folder);
  mkdirSync(directory);
  await run("npm", ["install", "--prefer-offline", "--no-audit", "--no-fund", what], { cwd: directory });
  await run("chmod", ["-R", "a-w,a+rX", directory], { cwd: scratch });
  return join(directory, "node_modules", "interrex");
}

async function installPacked(): Promise<string> {
  await run("npm", ["pack", "--pack-destination", scratch], { cwd: ROOT });
  return install("packed", join(scratch, `interrex-${manifest.version}.tgz`));
}

/** From a repository with the files as they are here. Of the packages for development npm gets those that bundling needs. */
async function installFromGit(): Promise<string> {
  const repository = join(scratch, "repository");
  const listed = await run("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], { cwd: ROOT });
  for (const path of listed.split("\0").filter((name) => name !== "" && existsSync(join(ROOT, name)))) {
    cpSync(join(ROOT, path), join(repository, path));
  }
  const { esbuild = "", uplot = "" } = manifest.devDependencies;
  writeFileSync(join(repository, "package.json"), JSON.stringify({ ...manifest, devDependencies: { esbuild, uplot } }));
  const author = ["-c", "user.name=test", "-c", "user.email=test@localhost"];
  for (const words of [
    ["init", "--quiet"],
    ["add", "--all"],
    [...author, "commit", "--quiet", "--message=test"],
  ]) {
    await run("git", words, { cwd: repository });
  }
  return install("from-git", `git+file://${repository}`);
}

let packed: string;
let fromGit: string;

beforeAll(async () => {
  scratch = mkdtempSync(join(tmpdir(), "interrex-package-"));
  chmodSync(scratch, 0o755);
  [packed, fromGit] = await Promise.all([installPacked(), installFromGit()]);
}, 2 * INSTALL_MS);

afterAll(() => {
  rmSync(scratch, { recursive: true, force: true });
});

test("the npm package contains the files needed to run, and is the same when installed from git", () => {
  const filesIn = (folder: string) =>
    readdirSync(folder, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name).slice(folder.length + 1))
      .toSorted();
  const sources = filesIn(packed).filter((file) => !/^dist\/(?:agent|cli|worker)\/[\w-]+\.(?:cjs|js|json)$/.test(file));
  expect(sources).toEqual([
    "LICENSE",
    "README.md",
    "cli/require-node.mjs",
    "cli/rex.mjs",
    "dist/NOTICES",
    "monitoring/alerts.yml",
    "monitoring/dashboard.json",
    "monitoring/haproxy.cfg",
    "package.json",
    "scripts/bundled.mjs",
  ]);
  expect(filesIn(fromGit)).toEqual(filesIn(packed));
});

test(
  "the package runs when packed from git and installed globally, as the manual describes",
  async () => {
    const prefix = join(scratch, "global");
    mkdirSync(prefix);
    await run("npm", ["pack", "--prefer-offline", `git+file://${join(scratch, "repository")}`], { cwd: prefix });
    const words = ["install", "-g", "--prefer-offline", "--prefix", prefix, `./interrex-${manifest.version}.tgz`];
    await run("npm", words, { cwd: prefix });
    expect(await run(join(prefix, "bin", "rex"), ["--version"], { cwd: prefix })).toBe(`${manifest.version}\n`);
  },
  2 * INSTALL_MS,
);

describe("under an account that cannot write to the installation,", () => {
  /** Of that account, and its processes. */
  let home: string;
  const started: ChildProcess[] = [];

  beforeEach(() => {
    home = mkdtempSync(join(scratch, "home-"));
    own(home);
  });

  afterEach(async () => {
    for (const child of started.splice(0).toReversed()) {
      const ended = once(child, "exit");
      if (child.kill("SIGTERM")) await ended;
    }
    // It outlives its agent.
    const guardian = guardianPid();
    if (guardian !== null) process.kill(guardian, "SIGKILL");
  });

  function own(path: string): void {
    if (NOBODY.uid !== undefined) chownSync(path, NOBODY.uid, NOBODY.gid);
  }

  /** Of the guardian that the agent has started from the package; null where none runs. */
  function guardianPid(): number | null {
    try {
      const pid = Number(readFileSync(join(home, "state", "guardian.pid"), "utf8"));
      const program = join(packed, "dist", "agent", "guardian.cjs");
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").includes(program) ? pid : null;
    } catch {
      return null;
    }
  }

  /** As a service has it: hardly any environment. */
  const options = () => ({ cwd: home, env: { PATH: process.env["PATH"], HOME: home }, ...NOBODY });

  async function rex(...words: string[]): Promise<string> {
    const all = [join(packed, "cli", "rex.mjs"), ...words];
    return (await promisify(execFile)(process.execPath, all, { ...options(), timeout: COMMAND_MS })).stdout;
  }

  function start(...words: string[]): ChildProcess {
    const child = spawn(process.execPath, [join(packed, "cli", "rex.mjs"), ...words], {
      ...options(),
      stdio: ["ignore", "pipe", openSync(join(home, "log"), "a")],
    });
    started.push(child);
    return child;
  }

  test("every part of the console can be loaded", async () => {
    for (const words of [
      ["agent", "--check", "--config", "none"],
      ["coordinator", "setup"],
      ["coordinator", "check", "--url", "none"],
      ["agent", "remove"],
    ]) {
      const said = await rex(...words).catch((error: { stderr: string }) => error.stderr);
      expect(said).not.toMatch(/not-installed|Error: /);
      expect(said).not.toBe("");
    }
  });

  test("the connector's forwarding thread (the carrier) finds its native package", async () => {
    // With no time to idle, it ends as soon as it is ready.
    const workerData = { layout: LAYOUT_VERSION, epoll: -1, quiet: { chunks: 1, forMs: 0 } };
    const program = `
      new worker_threads.Worker(process.argv[1], { workerData: JSON.parse(process.argv[2]) })
        .on("message", ({ kind }) => console.log(kind))`;
    const words = ["--eval", program, join(packed, "dist", "agent", "carrier.cjs"), JSON.stringify(workerData)];
    const { stdout } = await promisify(execFile)(process.execPath, words, { ...options(), timeout: COMMAND_MS });
    expect(stdout).toBe("ready\n");
  });

  test("a coordinator creates a dataservice, and an agent reports to that coordinator and starts its guardian", async () => {
    expect(await rex("--version")).toBe(`${manifest.version}\n`);

    const coordinator = start("coordinator", "--data", join(home, "data"), "--port", "0");
    const [line] = (await once(createInterface(coordinator.stdout!), "line")) as [string];
    const url = /^Coordinator answers at (\S+);/.exec(line)?.[1] ?? line;
    const { adminToken } = JSON.parse(readFileSync(join(home, "data", "secrets.json"), "utf8")) as {
      adminToken: string;
    };
    const ask = ["--url", url, "--token", adminToken, "--service", "alpha", "--json"];
    const created = JSON.parse(await rex("create", "alpha", "--members", "db1", "--primary", "db1", ...ask)) as Created;

    const config = join(home, "agent.toml");
    mkdirSync(join(home, "server"));
    own(join(home, "server"));
    writeFileSync(
      config,
      `dataservice = "alpha"
host = "db1"
coordinator = "${url}"
token = "${created.tokens[0]?.token}"
state_directory = "state"
[server]
data_directory = "${home}/server"
bin_directory = "${home}/server"
socket_directory = "${home}/server"
host = "127.0.0.1"
port = 1
log_file = "${home}/server/log"
`,
      { mode: 0o600 },
    );
    own(config);
    start("agent", "--config", config);
    await until("the agent's report", POLL_LIMITS, async () => {
      const { datasources } = JSON.parse(await rex("ls", ...ask)) as Status;
      const isHeard = datasources[0]?.manager.state === "online";
      return isHeard || notYet(readFileSync(join(home, "log"), "utf8"));
    });
    expect(guardianPid()).not.toBeNull();
  });
});
