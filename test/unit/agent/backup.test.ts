/**
 * The agent's side of a backup, with commands that need no server.
 * Spec: BACKUP-1, BACKUP-2, BACKUP-3
 */
import { spawn } from "node:child_process";
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { readIfExists } from "#shared/io/read-file.ts";
import { Backups } from "../../../agent/backup/backups.ts";
import { DUE_FILE } from "../../../agent/config/backup-keys.ts";
import { BackupHost } from "../../../agent/member/backup/host.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { JobRunner } from "../../../agent/member/jobs/runner.ts";
import { Deadline } from "../../../agent/os/deadline.ts";
import { isAlive } from "../../../agent/os/processes.ts";
import { run } from "../../support/servers/disks.ts";
import { until } from "../../support/harness/until.ts";
import { listProcessesInDirectory } from "../../support/harness/tempdir.ts";

// Many short programs run, at a low priority beside the live tests.
vi.setConfig({ testTimeout: 180_000 });

const WRITES = 'mkdir "$INTERREX_TARGET_DIRECTORY"; cd "$INTERREX_TARGET_DIRECTORY"; echo rows >table';
const log = pino({ level: "silent" });
let home: string;

const at = (name: string) => join(home, name);
const hangs = () => `sleep 300 & echo $! >${at("pid")}; wait`;
const untilHanging = () => until("the command", () => Number(readIfExists(at("pid"))) || null);

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), "interrex-backup-"));
  for (const path of ["", "data", "state", "backups", "restored"].map(at)) {
    mkdirSync(path, { recursive: true });
    chmodSync(path, 0o777);
  }
});

afterEach(() => rmSync(home, { recursive: true }));

function configWith(keys: Record<string, string>) {
  const place = { data_directory: "data", bin_directory: ".", socket_directory: ".", port: 1 };
  const server = { ...place, ...(process.getuid?.() === 0 && { run_as: "nobody" }), ...keys };
  const head =
    'dataservice = "alpha"\nhost = "db1"\ncoordinator = "http://127.0.0.1:1"\ntoken = "a-token"\nstate_directory = "state"';
  const lines = Object.entries(server).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
  writeFileSync(at("agent.toml"), [head, "[server]", ...lines].join("\n"));
  return readConfig(at("agent.toml"));
}

type Runner = JobRunner & { host: BackupHost };

async function runnerWith(keys: Record<string, string>): Promise<Runner> {
  const host = BackupHost.open(configWith(keys), log)!;
  onTestFinished(() => host.link.close());
  return Object.assign(new JobRunner(host.works, { stateDirectory: at("state"), log, onEnd: () => {} }), { host });
}

function runnerOf(command: string, more: Record<string, string> = {}): Promise<Runner> {
  return runnerWith({ backup_tool: "command", backup_directory: "backups", backup_command: command, ...more });
}

async function resultOf(runner: JobRunner, id: string) {
  runner.applyOrders({ backup: id });
  await until("the end of the backup", () => runner.report?.backup?.state !== "running");
  return runner.report?.backup;
}

function restore({ host }: Runner, signal = new AbortController().signal): Promise<string> {
  return host.restore({ directory: at("restored") }, { signal, deadline: new Deadline(60_000), onProgress: () => {} });
}

test.each([
  [{ backup_directory: "backups" }, "set server.backup_tool"],
  [{ backup_tool: "clone" }, "is for another engine"],
  [{ backup_tool: "pgbackrest" }, "needs server.backup_stanza"],
  [{ backup_tool: "pgbackrest", backup_stanza: "a", backup_command: "b" }, "no use for server.backup_command"],
  [{ backup_tool: "command", backup_command: "b", backup_directory: "data/b" }, "is in the data directory"],
])("the backup configuration %j is refused", (keys, complaint) => {
  expect(() => configWith(keys)).toThrow(complaint);
});

test("an order to make a backup runs only once, even across a restart of the agent, and a damaged backup.json is ignored", async () => {
  const made = await resultOf(await runnerOf(WRITES), "1");
  expect(made).toMatchObject({ state: "done" });
  expect(await resultOf(await runnerOf(WRITES), "1")).toEqual(made);
  expect(readdirSync(at("backups"))).toHaveLength(1);
  writeFileSync(at("state/backup.json"), '{"id":1}');
  expect((await runnerOf(WRITES)).report).toBeUndefined();
});

test("a restore uses the newest backup, and fails if that backup is incomplete", async () => {
  const runner = await runnerOf(WRITES, { backup_restore_command: 'cp "$1/table" "$INTERREX_TARGET_DIRECTORY/own"' });
  await resultOf(runner, "1");
  const newest = await resultOf(runner, "2");
  expect(await restore(runner)).toBe(newest?.label);
  expect(readFileSync(at("restored/own"), "utf8")).toBe("rows\n");
  writeFileSync(`${newest?.label}/data/table`, "ro");
  await expect(restore(runner)).rejects.toThrow("is incomplete");
});

test.each([
  [
    `${WRITES}; echo --password=hunter2 ftp://me:hunter2@store; exit 3`,
    {},
    "tool-failed",
    "--password=*** ftp://me:***@store",
  ],
  ["true", {}, "tool-failed", "no file was written"],
  [WRITES, { backup_directory: "unmounted" }, "tool-failed", "mount or create it"],
  [`${WRITES}; sleep 300`, { backup_timeout_ms: "1s" }, "not-in-time", "backup_timeout_ms"],
])("a failed backup leaves no files: %s %j", async (command, more, code, detail) => {
  expect(await resultOf(await runnerOf(command, more), "1")).toMatchObject({
    code,
    detail: expect.stringContaining(detail),
  });
  expect(readdirSync(at("backups"))).toEqual([]);
});

test.for(["backups", "data"])("a backup stops before it fills the disk of the %s directory", async (name, { skip }) => {
  try {
    run("mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", at(name));
  } catch {
    skip("this account may not mount a file system");
  }
  try {
    const runner = await runnerOf(`head -c 25M /dev/zero >${at(name)}/large; sleep 300`);
    expect(await resultOf(runner, "1")).toMatchObject({ code: "no-space" });
  } finally {
    run("umount", "-l", at(name));
  }
});

test.each(["fence", "promote", "freeze", "shut", "restart", "provision"] as const)(
  "the engine task %s does not wait for a running backup, but aborts it",
  async (task) => {
    const runner = await runnerOf(hangs());
    runner.applyOrders({ backup: "1" });
    const pid = await untilHanging();
    await runner.giveWayTo("sync", async () => {});
    let hasBegun = false;
    void runner.giveWayTo(task, async () => (hasBegun = true));
    expect(hasBegun).toBe(true);
    expect(await resultOf(runner, "1")).toMatchObject({ code: "gave-way", detail: expect.stringContaining(task) });
    await until("the end of the command", () => !isAlive(pid));
  },
);

test("an order to make a backup does not start one while the server is being promoted", async () => {
  const runner = await runnerOf(WRITES);
  await runner.giveWayTo("promote", async () => runner.applyOrders({ backup: "1" }));
  expect(runner.report).toBeUndefined();
});

test("cancelling a restore kills its command", async () => {
  const runner = await runnerWith({ backup_tool: "command", backup_command: "true", backup_restore_command: hangs() });
  const cancel = new AbortController();
  const restored = restore(runner, cancel.signal);
  const pid = await untilHanging();
  cancel.abort();
  await expect(restored).rejects.toThrow("aborted");
  await until("the end of the command", () => !isAlive(pid));
});

// Spec: PROC-5
test.each([
  ["SIGKILL", "interrupted"],
  ["SIGSTOP", "gave-way"],
] as const)(
  "after %s to the backup process, the backup tool is killed, no files are left, and the next backup works",
  async (signal, code) => {
    const runner = await runnerOf(`${WRITES}; test -e ${at("pid")} || { ${hangs()}; }`);
    runner.applyOrders({ backup: "1" });
    const pid = await untilHanging();
    process.kill(listProcessesInDirectory(at("state"))[0]!, signal);
    if (signal === "SIGSTOP") await runner.giveWayTo("fence", async () => {});
    expect(await resultOf(runner, "1")).toMatchObject({ code });
    expect([isAlive(pid), readdirSync(at("backups")), runner.host.link.health.restarts]).toEqual([false, [], 1]);
    expect(await resultOf(runner, "2")).toMatchObject({ state: "done" });
  },
);

test("a backup tool exits when its agent is killed", async () => {
  const job = join(import.meta.dirname, "../../../agent/os/job.ts");
  const script = `import { makeJob, runScript } from "${job}"; await runScript(makeJob(null, AbortSignal.any([])), "${hangs()}", []);`;
  const agent = spawn(process.execPath, ["--input-type=module", "-e", script], { stdio: "ignore" });
  onTestFinished(() => void agent.kill("SIGKILL"));
  const pid = await untilHanging();
  agent.kill("SIGKILL");
  expect(await until("the end of the command", () => !isAlive(pid))).toBe(true);
});

test("the agent reports a backup as due once the backup timer has requested one, but not if that request is a day old", async () => {
  const runner = await runnerOf(WRITES);
  const path = at(`state/${DUE_FILE}`);
  writeFileSync(path, "");
  expect(runner.host.report.due).toMatch(/^\d+$/);
  utimesSync(path, 0, Date.now() / 1_000 - 86_400);
  expect(runner.host.report.due).toBeUndefined();
});

test("--check warns of a missing backup program, and of a backup directory on the same disk as the data", async () => {
  const { server } = configWith({
    backup_tool: "command",
    backup_command: "no-such-tool -x",
    backup_directory: "backups",
  });
  expect(await (await Backups.open(server!, "db1", log)).check()).toMatchObject([
    { level: "warning", found: expect.stringContaining("does not find no-such-tool") },
    { level: "warning", found: expect.stringContaining("on the disk of the data") },
  ]);
});
