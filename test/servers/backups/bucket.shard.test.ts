/**
 * Backups and archived files in a bucket, as MariaDB and MySQL store them. The server is SeaweedFS, on loopback.
 * Spec: BACKUP-1, BACKUP-3, BINLOG-1
 */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { listDirectory, openStore } from "../../../agent/backup/binlog/archive/bucket-store.ts";
import type { BinlogFormat } from "../../../agent/backup/binlog/archive/format.ts";
import { Damaged, type ArchiveStore } from "../../../agent/backup/binlog/archive/store.ts";
import { buildRcloneVariables, openBackups } from "../../../agent/backup/bucket.ts";
import type { BackupDirectory } from "../../../agent/backup/directory.ts";
import { deleteExpired } from "../../../agent/backup/retention.ts";
import { makeJob, runScript } from "../../../agent/os/job.ts";
import { S3_KEYS, S3Server } from "../../support/harness/s3.ts";

vi.setConfig({ testTimeout: 240_000, hookTimeout: 180_000 });

const home = mkdtempSync(join(tmpdir(), "interrex-bucket-"));
const server = new S3Server();
const job = makeJob(null, new AbortController().signal);
const shell = (script: string): Promise<string> => runScript(job, script, [], buildRcloneVariables());
let port = 0;

function useSecret(secret: string): void {
  const access = `endpoint = http://127.0.0.1:${port}\naccess_key_id = ${S3_KEYS.accessKey}\nsecret_access_key = ${secret}`;
  writeFileSync(join(home, "s3.conf"), `[s3]\ntype = s3\nprovider = Other\nno_check_bucket = true\n${access}\n`);
}

beforeAll(async () => {
  port = await server.start({ hasTls: false });
  vi.stubEnv("RCLONE_CONFIG", join(home, "s3.conf"));
  useSecret(S3_KEYS.secretKey);
});

afterAll(async () => {
  await server.stop();
  rmSync(home, { recursive: true });
});

async function backUp(backups: BackupDirectory, rows: string): Promise<string> {
  await backups.begin(job);
  mkdirSync(join(backups.target, "empty"), { recursive: true });
  writeFileSync(join(backups.target, "table"), rows);
  return backups.complete(job, { isCompressed: true });
}

async function restore(backups: BackupDirectory): Promise<string> {
  const directory = mkdtempSync(join(home, "restored-"));
  await backups.unpack(job, await backups.latest(job), directory);
  expect(readdirSync(directory)).toEqual(["empty", "table"]);
  return readFileSync(join(directory, "table"), "utf8");
}

test("an unfinished upload is never restored, and expiry deletes it while keeping the verified backup and the newest one", async () => {
  const backups = openBackups("s3:backups/kept", "db1", home);
  expect([await backups.list(job), await backups.newest(job)]).toEqual([[], null]);
  const verified = await backUp(backups, "first");
  await backups.markVerified(job, await backups.latest(job));
  await backUp(backups, "second");
  const unfinished = await backUp(backups, "third");
  const before = await listDirectory(backups.path);
  await shell(`rclone deletefile ${unfinished}/files`);
  expect(await listDirectory(backups.path)).not.toEqual(before);
  expect(await restore(openBackups(backups.path, "db2"))).toBe("second");

  const made = await backUp(backups, "fourth");
  const kept = await deleteExpired(job, backups, { made, fromWallMs: Date.now() });
  expect(kept.map(({ path }) => path)).toEqual([verified, made]);
  const stored = (await shell(`rclone lsf -R --files-only ${backups.path}`)).match(/^[^/\n]+(?=\/)/gm);
  expect(new Set(stored)).toEqual(new Set([verified, made].map((path) => basename(path))));
  await shell(`rclone copy ${backups.path} ${home}/download`);
  expect(await restore(openBackups(join(home, "download"), "spare"))).toBe("fourth");
  expect(await backups.measure(job, made)).toBeGreaterThan(0);
  expect(readdirSync(home)).not.toContain(".partial-db1");
});

test("a truncated or missing backup is reported as damaged, but a refused access key is not", async () => {
  const backups = openBackups("s3:backups/damaged", "db1", home);
  const data = `${await backUp(backups, "rows")}/data.tar.zst`;
  await shell(`rclone cat --count 40 ${data} >${home}/part && rclone copyto ${home}/part ${data}`);
  await expect(restore(backups)).rejects.toThrow("is incomplete, or was changed");
  await shell(`rclone deletefile ${data}`);
  await expect(restore(backups)).rejects.toThrow("is incomplete, or was changed");
  useSecret("wrong");
  await expect(backups.list(job).finally(() => useSecret(S3_KEYS.secretKey))).rejects.toThrow(/403|Signature/);
});

const SEGMENT = {
  id: "0000000a",
  timeline: 1,
  after: 0,
  last: 1,
  afterDigest: "00000000",
  lastDigest: "00000001",
  newestWallMs: 0,
  currentWallMs: 0,
  isCompressed: true,
  isDamaged: false,
};
const chunks = (content: string): Readable => Readable.from([Buffer.from(content)]);

/** The store never parses the files that these tests write. */
function openArchive(systemId: string): ArchiveStore {
  return openStore("s3:backups/log", { format: {} as BinlogFormat, systemId, unlogged: "", onProgress: () => {} });
}

test("a failed upload leaves the bucket's log archive unchanged, and a merged file can still be read", async () => {
  const [writer, reader] = [openArchive("1"), openArchive("1")];
  expect(await reader.list()).toEqual([]);
  const first = await writer.write({ partial: "" }, chunks("one "), SEGMENT);
  const next = { ...SEGMENT, id: "0000000b", last: 2 };
  useSecret("wrong");
  await expect(writer.write({ partial: "" }, chunks("a failed attempt "), next)).rejects.toThrow("rclone");
  await expect(reader.list()).rejects.toThrow("rclone");
  useSecret(S3_KEYS.secretKey);
  expect(await reader.list()).toEqual([first]);

  const merged = await writer.write({ partial: "" }, chunks("one two"), next);
  await writer.remove(first);
  expect(await reader.withCurrent(first, (current) => text(reader.content(current)))).toBe("one two");
  expect(await listDirectory("s3:backups/log/archive")).toContain("1");

  await writer.remove(merged);
  await expect(text(reader.content(merged))).rejects.toMatchObject({ code: "ENOENT" });
});

test("a truncated file in the bucket's log archive is reported as damaged", async () => {
  const store = openArchive("2");
  const segment = await store.write({ partial: "" }, chunks("rows"), SEGMENT);
  await shell(`printf x | rclone rcat ${store.segmentPath(segment)}`);
  expect(await store.listCheckingSizes(0)).toEqual([{ ...segment, isDamaged: true }]);
  await expect(text(store.stored(segment))).rejects.toThrow(Damaged);
});
