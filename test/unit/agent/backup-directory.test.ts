/**
 * The backups in `backup_directory`: their content, compression and retention, with commands that need no server.
 * Spec: BACKUP-3
 */
import { spawnSync } from "node:child_process";
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Backups } from "../../../agent/backup/backups.ts";
import { BackupDirectory } from "../../../agent/backup/directory.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { Deadline } from "../../../agent/os/deadline.ts";
import { until } from "../../support/harness/until.ts";

// Many short programs run, at a low priority beside the live tests.
vi.setConfig({ testTimeout: 180_000 });

const DAY_MS = 86_400_000;
const WRITES = `mkdir -p "$INTERREX_TARGET_DIRECTORY/a b"; cd "$INTERREX_TARGET_DIRECTORY"; mkdir empty; seq 20000 >"a b/it's"; echo rows >table`;
const signal = new AbortController().signal;
let home: string;

const at = (name: string) => join(home, name);
const names = () => readdirSync(at("backups")).toSorted();

/** Whichever account makes the backups may change it. */
function put(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
  spawnSync("chmod", ["-R", "a+rwX", home]);
}

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), "interrex-backups, of 'alpha' "));
  for (const path of ["", "data", "state", "backups", "restored"].map(at)) {
    mkdirSync(path, { recursive: true });
    chmodSync(path, 0o777);
  }
});

afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true });
});

function backupsWith(keys: Record<string, string>): Promise<Backups> {
  const place = { data_directory: "data", bin_directory: ".", socket_directory: ".", port: 1 };
  const tool = { backup_tool: "command", backup_directory: "backups", backup_command: WRITES };
  const server = { ...place, ...(process.getuid?.() === 0 && { run_as: "nobody" }), ...tool, ...keys };
  const lines = Object.entries(server).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
  const head =
    'dataservice = "alpha"\nhost = "db1"\ncoordinator = "http://127.0.0.1:1"\ntoken = "a-token"\nstate_directory = "state"';
  writeFileSync(at("agent.toml"), [head, "[server]", ...lines].join("\n"));
  return Backups.open(readConfig(at("agent.toml")).server!, "db1", pino({ level: "silent" }));
}

async function backUp(keys: Record<string, string> = {}): Promise<string> {
  return (await (await backupsWith(keys)).make(signal, { onProgress: () => {}, warn: () => {} })).label;
}

async function restore(keys: Record<string, string> = {}): Promise<string> {
  const task = { signal, deadline: new Deadline(60_000), onProgress: () => {} };
  return (await backupsWith(keys)).restore({ directory: at("restored") }, task);
}

/** A backup as version 0.3 has written it. */
function released(daysAgo: number, more: Record<string, string> = {}): string {
  const name = `${new Date(Date.now() - daysAgo * DAY_MS).toISOString().replaceAll(/[-:.]/g, "")}-db2`;
  const files = {
    "data/xtrabackup_binlog_info": "binlog.000002\t385\t0-1-47\n",
    files: "25 data/xtrabackup_binlog_info\n",
    ...more,
  };
  for (const [file, text] of Object.entries(files)) put(at(`backups/${name}/${file}`), text);
  return name;
}

function flipByte(path: string): void {
  const bytes = readFileSync(path);
  bytes[bytes.length >> 1]! ^= 1;
  writeFileSync(path, bytes);
}

test.each(["none", "zstd"])("a backup with compression %s is restored unchanged", async (backup_compression) => {
  const backup = await backUp({ backup_compression });
  expect(existsSync(join(backup, "data"))).toBe(backup_compression === "none");
  expect(await restore()).toBe(backup);
  expect(readdirSync(at("restored"), { recursive: true, encoding: "utf8" }).toSorted()).toEqual([
    "a b",
    "a b/it's",
    "empty",
    "table",
  ]);
  expect(readFileSync(at("restored/a b/it's"), "utf8")).toMatch(/^1\n.*\n20000\n$/s);
  expect(await new BackupDirectory(at("backups"), "db1").list(makeJob(null, signal))).toMatchObject([
    { bytes: 108_899 },
  ]);
});

test.each([
  [{}, "data/a b/it's", "was changed (a b/it's)"],
  [{ backup_restore_command: "true" }, "data/table", "was changed (table)"],
  [{ backup_compression: "zstd" }, "data.tar.zst", "was changed"],
])(
  "with the backup settings %j, a restore fails if one bit of the backup's file %s is flipped",
  async (keys, file, said) => {
    flipByte(join(await backUp(keys), file));
    await expect(restore(keys)).rejects.toThrow(said);
  },
);

test("a backup of version 0.3 is listed with its time and position, and restored", async () => {
  const path = at(`backups/${released(1)}`);
  const [listed] = await new BackupDirectory(at("backups"), "db1").list(makeJob(null, signal));
  expect(listed).toMatchObject({ path, gtids: "0-1-47", bytes: 25, isProved: false, manifest: null });
  expect(new Date(listed!.consistentWallMs).toISOString().replaceAll(/[-:.]/g, "")).toBe(basename(path).slice(0, -4));
  expect(await restore()).toBe(path);
});

test("with zstd compression configured but zstd not installed, --check warns and no backup begins", async () => {
  mkdirSync(at("bin"));
  for (const program of ["sh", "getent", "tar", "stat", "ls", "grep", "tail"])
    symlinkSync(`/usr/bin/${program}`, at(`bin/${program}`));
  vi.stubEnv("PATH", at("bin"));
  const keys = { backup_compression: "zstd" };
  expect((await (await backupsWith(keys)).check()).at(-1)).toMatchObject({
    name: "backup_compression",
    level: "warning",
  });
  await expect(backUp(keys)).rejects.toThrow("install the packages");
  expect(names()).toEqual([]);
});

test("deleting expired backups spares those needed for the retention period, the newest verified one, and other owners' files", async () => {
  const foreign = JSON.stringify({ engine: "postgres", systemId: "7", consistentWallMs: 0 });
  const kept = [
    released(50, { "backup.json": foreign }),
    released(30, { proved: "" }),
    released(8),
    released(3),
    "notes",
  ];
  const expired = [released(40, { proved: "" }), released(20), ".deleted-20200101T000000000Z-db3"];
  put(at("backups/notes/a"), "");
  put(at(`backups/${expired.at(-1)}/data/left`), "");
  const first = basename(await backUp());
  await expect(backUp({ backup_retention_ms: "7d", backup_command: "exit 1" })).rejects.toThrow("exit status 1");
  expect(names()).toEqual(expect.arrayContaining([...kept, ...expired]));
  const second = basename(await backUp({ backup_retention_ms: "7d" }));
  expect(names()).toEqual([...kept, first, second].toSorted());
});

test("an expired backup is not deleted while a restore is reading it", async () => {
  const [held] = [released(20), released(10)];
  const directory = new BackupDirectory(at("backups"), "db3");
  const ending = new AbortController();
  const job = makeJob(null, ending.signal);
  const isLocked = () => spawnSync("flock", ["-n", at(`backups/${held}/files`), "true"]).status !== 0;
  directory.hold(job, (await directory.list(job))[0]!);
  try {
    await until("the lock", isLocked);
    await backUp({ backup_retention_ms: "7d" });
    expect(names()).toContain(held);
  } finally {
    ending.abort();
  }
  await until("the end of the lock", () => !isLocked());
  await backUp({ backup_retention_ms: "7d" });
  expect(names()).not.toContain(held);
});
