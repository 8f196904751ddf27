/** An agent without root, beside a process of its uid that has a server's name and that it may not inspect. */
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, chownSync, copyFileSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, onTestFinished, test } from "vitest";

/** Of no account, so that no other test's agent doubts these processes. */
const UID = 61_061;
const PROCESSES = new URL("../../../../agent/os/processes.ts", import.meta.url).href;
const mayMount = process.getuid?.() === 0 && spawnSync("unshare", ["--mount", "true"]).status === 0;

/** Fills `root` with what a program needs. */
const IMAGE = `mkdir root/usr root/data root/old; mount --bind /usr root/usr; cp postgres root
  for each in bin lib lib64; do ln -s usr/$each root/$each; done`;
/** Another group is enough to hide a process's working directory. */
const AS_SERVER = `setpriv --reuid=${UID} --regid=${UID + 1} --clear-groups`;

const container = (volume: string): string => `mount -t tmpfs none root; ${IMAGE}; mount --bind "${volume}" root/data
  mkdir root/proc; mount -t proc none root/proc
  cd root; pivot_root . old; umount --lazy /old; cd /data; exec ${AS_SERVER} /postgres`;

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-namespaces-"));
  chmodSync(directory, 0o755);
  copyFileSync("/bin/cat", join(directory, "postgres"));
  for (const name of ["root", "our data", "our", "alias", "root/inner"]) {
    mkdirSync(join(directory, name));
    chownSync(join(directory, name), UID, UID);
  }
});
afterEach(() => rmSync(directory, { recursive: true }));

/** Runs the script in a mount namespace of its own, until the test ends. */
async function start(script: string): Promise<number | undefined> {
  const child = spawn("unshare", ["--mount", "sh", "-ec", script], {
    cwd: directory,
    stdio: ["pipe", "pipe", "inherit"],
  });
  const ended = once(child, "exit");
  onTestFinished(async () => {
    child.stdin.end();
    await ended;
  });
  child.stdin.write("running");
  expect(String(await Promise.race([once(child.stdout, "data"), ended]))).toBe("running");
  return child.pid;
}

/** What the agent makes of that process. In its own namespace `alias` is a bind mount of the data directory. */
function judge(pid: number | undefined, name = "our data"): string {
  const program = `const { isServerPid } = await import("${PROCESSES}");
    process.setgid(${UID});
    process.setuid(${UID});
    try { process.stdout.write(String(isServerPid(${pid}, process.argv[1]))); }
    catch (error) { process.stdout.write(error.message); }`;
  const node = [process.execPath, "--no-warnings", "--input-type=module", "-e", program, join(directory, name)];
  const script = `${name === "alias" ? 'mount --bind "our data" alias;' : ""} exec "$@"`;
  return execFileSync("unshare", ["--mount", "sh", "-ec", script, "sh", ...node], { cwd: directory, encoding: "utf8" });
}

// Spec: PROOF-2
describe.skipIf(!mayMount)("a server process whose working directory the agent cannot inspect", () => {
  test("is not the agent's server if it runs in a container whose volume is a different directory on the same disk", async () => {
    const pid = await start(container("our"));
    expect([judge(pid), judge(pid, "alias"), judge(pid, "missing")]).toEqual(["false", "false", "false"]);
  });

  test.each([
    [
      "with private mounts, as under PrivateTmp",
      `mount -t tmpfs none root; cd "our data"; exec ${AS_SERVER} ../postgres`,
    ],
    ["in a container that has the data directory", container("our data")],
    ["in a container that has a directory above it", container(".")],
  ])("is treated as possibly the agent's server %s", async (_, script) => {
    const pid = await start(script);
    for (const name of ["our data", "alias"]) expect(judge(pid, name)).toContain("may belong to this server");
    rmSync(join(directory, "our data"), { recursive: true });
    expect(judge(pid)).toContain("may belong to this server");
  });

  test("is not the agent's server if the data directory is missing and the directory's parent belongs to a different account than the process", async () => {
    const other = await start(`exec setpriv --reuid=${UID + 2} --regid=${UID + 2} --clear-groups ./postgres`);
    expect(judge(other, "our/missing/data")).toBe("false");
    expect(judge(other, "missing")).toContain("may belong to this server");
    const own = await start(`exec ${AS_SERVER} ./postgres`);
    expect(judge(own, "our/missing/data")).toContain("may belong to this server");
  });

  test("is treated as possibly the agent's server if it runs in a chroot, which hides where its working directory is mounted", async () => {
    const pid = await start(`${IMAGE}; exec chroot root env --chdir=/inner ${AS_SERVER} /postgres`);
    expect(judge(pid, "root/inner")).toContain("may belong to this server");
  });
});
