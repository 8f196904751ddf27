/** What a program of the server's has from the agent, and what not. */
import { spawn, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { lookUpAccount } from "../../../../agent/os/account.ts";
import { buildServerCommand } from "../../../../agent/engine/postgres/host/programs.ts";
import { serverProcesses } from "../../../../agent/os/processes.ts";
import { withOomScore } from "../../../../agent/os/priority.ts";

const AGENT = new URL("../../../../agent/", import.meta.url).href;
const ORDER = "/proc/self/oom_score_adj";

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-account-"));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

test("an account is looked up by name, with its home directory", () => {
  expect(lookUpAccount("root")).toMatchObject({ uid: 0, gid: 0, name: "root", home: "/root" });
  expect(() => lookUpAccount("nobody-of-that-name")).toThrow("getent");
});

test("a program that the agent runs under another account gets that account's HOME, and does not inherit the agent's secret variables", () => {
  process.env["INTERREX_TEST_TOKEN"] = "secret";
  try {
    const account = { uid: 7, gid: 8, name: "server", home: "/srv/home" };
    const { file, args, env } = buildServerCommand({ dataDirectory: directory, runAs: account }, "/bin/true", ["-x"]);
    expect(file).toMatch(/setpriv$/);
    expect(args.slice(0, 4)).toEqual(["--reuid=7", "--regid=8", "--init-groups", "--"]);
    expect(args.slice(-2)).toEqual(["/bin/true", "-x"]);
    expect(env).toMatchObject({ HOME: "/srv/home", USER: "server", LOGNAME: "server" });
    expect(env).not.toHaveProperty("INTERREX_TEST_TOKEN");
    const own = buildServerCommand({ dataDirectory: directory, runAs: null }, "/bin/true", ["-x"]);
    expect(own).toMatchObject({ file: "/bin/true", args: ["-x"], env: { HOME: process.env["HOME"] } });
    expect(own.env).not.toHaveProperty("INTERREX_TEST_TOKEN");
  } finally {
    delete process.env["INTERREX_TEST_TOKEN"];
  }
});

test("a wrapper process that is about to become postgres counts as a server process, but one about to become pg_rewind does not", async () => {
  mkdirSync(join(directory, "data"));
  const start = (program: string) => {
    const { args } = buildServerCommand({ dataDirectory: directory, runAs: { uid: 7, gid: 8 } }, program, []);
    // The shell that would become the program waits instead.
    const words = args.slice(args.indexOf("-c") + 1).map((word) => word.replace(/exec .*/, "read line; :"));
    return spawn("/bin/sh", ["-c", ...words], { cwd: join(directory, "data"), stdio: ["pipe", "ignore", "ignore"] });
  };
  const [server, other] = [start("/usr/lib/postgresql/15/bin/postgres"), start("/usr/lib/postgresql/15/bin/pg_rewind")];
  try {
    expect(serverProcesses(join(directory, "data"))).toEqual([server.pid]);
  } finally {
    for (const each of [server, other]) {
      const ended = new Promise((resolve) => each.once("exit", resolve));
      each.stdin.end();
      await ended;
    }
  }
});

const maySpare = spawnSync("sh", ["-c", `echo -500 > ${ORDER}`], { stdio: "ignore" }).status === 0;

test("programs that the agent starts do not inherit its protection from the OOM killer, but a server is protected if the system permits", () => {
  const program = `
    import { spawnSync } from "node:child_process";
    import { readFileSync, writeFileSync } from "node:fs";
    const { withOomScore } = await import("${AGENT}os/priority.ts");
    if (${maySpare}) writeFileSync("${ORDER}", "-500");
    const order = () => Number(spawnSync("cat", ["${ORDER}"], { encoding: "utf8" }).stdout);
    const orders = [withOomScore(false, order), withOomScore(true, order), Number(readFileSync("${ORDER}", "utf8"))];
    process.stdout.write(JSON.stringify(orders));`;
  const { stdout } = spawnSync(process.execPath, ["--no-warnings", "--input-type=module", "-e", program], {
    encoding: "utf8",
  });
  expect(JSON.parse(stdout)).toEqual(maySpare ? [0, -900, -500] : [0, 0, 0]);
});

test("an agent that may not lower OOM scores still starts its programs, and keeps its own score", () => {
  const before = readFileSync(ORDER, "utf8");
  expect(withOomScore(true, () => "started")).toBe("started");
  expect(readFileSync(ORDER, "utf8")).toBe(before);
});
