/**
 * The binary log of a real MariaDB goes into a bucket in small pieces. The server is SeaweedFS, on loopback.
 * Spec: BINLOG-1, BACKUP-6
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { statSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { type ArchiveRound, Archiver } from "../../../agent/backup/binlog/archive/archiver.ts";
import { openStore } from "../../../agent/backup/binlog/archive/bucket-store.ts";
import { openBackups } from "../../../agent/backup/bucket.ts";
import { MARIADB_LOG } from "../../../agent/backup/mariadb/archive.ts";
import { restoreTo } from "../../../agent/backup/recovery/recover.ts";
import { buildMemberSource } from "../../../agent/backup/recovery/source.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { listLogFiles } from "../../../agent/engine/binlog/log/files.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { S3_KEYS, S3Server } from "../../support/harness/s3.ts";
import { backupsOf } from "./binlog.ts";
import { withSingle } from "./single.ts";

const BUCKET = "s3:backups/alpha";
const APPENDS = 32;
const TIMEOUT_MS = 400_000;

const single = withSingle("mariadb-backup");

/** Starts the S3 server behind a proxy that counts the uploaded bytes, and points rclone at that. */
async function startBucket(): Promise<{ bytes: number }> {
  const s3 = new S3Server();
  onTestFinished(() => s3.stop());
  const port = await s3.start({ hasTls: false });
  const uploaded = { bytes: 0 };
  const proxy = createServer((incoming, response) => {
    const { method, url: path, headers } = incoming;
    const forwarded = request({ host: "127.0.0.1", port, method, path, headers }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
    ).on("error", () => response.destroy());
    incoming.on("data", (chunk: Buffer) => (uploaded.bytes += chunk.length)).pipe(forwarded);
  });
  onTestFinished(() => proxy.close().closeAllConnections());
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const file = join(single.place("rclone"), "s3.conf");
  const endpoint = `endpoint = http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const keys = `access_key_id = ${S3_KEYS.accessKey}\nsecret_access_key = ${S3_KEYS.secretKey}`;
  writeFileSync(file, `[s3]\ntype = s3\nprovider = Other\nno_check_bucket = true\n${endpoint}\n${keys}\n`);
  vi.stubEnv("RCLONE_CONFIG", file);
  return uploaded;
}

test(
  "small appends to a bucket are uploaded only a few times, are merged, and are all recovered",
  { timeout: TIMEOUT_MS },
  async () => {
    const uploaded = await startBucket();
    const task = { signal: AbortSignal.timeout(TIMEOUT_MS), onProgress: () => {}, warn: () => {} };
    const inBucket = { backup_bucket: BUCKET, backup_compression: "zstd" } as const;
    await single.ask("app", "CREATE TABLE orders (n int PRIMARY KEY, body blob)");
    await (await backupsOf(single, inBucket)).make(task.signal, task);
    const backup = await openBackups(BUCKET, "").latest(makeJob(null, task.signal));
    const [systemId, gtids] = [backup.systemId!, backup.gtids!];

    // The test runs the rounds itself, because an agent rests for half a minute between those in a bucket.
    const reading = { format: MARIADB_LOG, systemId, unlogged: "", onProgress: () => {} };
    const archiver = new Archiver({ ...reading, backupDirectory: BUCKET, host: "db1", isCompressed: true });
    onTestFinished(() => archiver.close());
    const { dataDirectory } = single.member("db1");
    const log = { index: join(dataDirectory, "binlog.index"), dataDirectory, unlogged: "" };
    const timeline = { timeline: MARIADB_LOG.parse(gtids, systemId).timeline, position: 0 };
    const archive = async (): Promise<void> => {
      const role: ArchiveRound["role"] = { kind: "primary", currentWallMs: Date.now() };
      const { failure, hasMore } = await archiver.round({ systemId, log, timeline, role, backups: [] });
      expect(failure).toBeNull();
      if (hasMore) await archive();
    };
    const measureLog = async () =>
      (await listLogFiles(log.index, dataDirectory)).reduce((sum, path) => sum + statSync(path).size, 0);
    await archive();

    const loggedBefore = await measureLog();
    uploaded.bytes = 0;
    for (let n = 0; n < APPENDS; n += 1) {
      // Random bytes cannot be compressed.
      await single.sql(`INSERT INTO orders VALUES (${n}, x'${randomBytes(10_000).toString("hex")}')`);
      await archive();
    }
    const uploadsPerByte = uploaded.bytes / ((await measureLog()) - loggedBefore);
    const pieces = await openStore(BUCKET, reading).list();
    // Uploading the whole file each time would make this APPENDS / 2.
    expect(uploadsPerByte).toBeLessThan(Math.log2(APPENDS));
    expect(uploaded.bytes).toBeGreaterThan(APPENDS * 10_000);
    expect(pieces.length).toBeLessThanOrEqual(Math.log2(APPENDS) + 1);

    const server = { ...readConfig(single.cluster.host("db1").configPath).server!, ...inBucket };
    const { advice, warnings } = await restoreTo({
      ...task,
      // As on a spare host, the recovery does not wait for another round.
      source: { ...buildMemberSource(server), member: null },
      neighbour: server,
      target: "latest",
      directory: join(single.place("recoveries"), "latest"),
    });
    onTestFinished(async () => void (await single.type(advice.stop)));
    const recovered = await single.checksums("app", ["orders"], advice.connect[0]);
    expect([recovered, warnings]).toEqual([await single.checksums("app", ["orders"]), []]);
    expect(recovered["orders"]).toMatch(`${APPENDS} rows`);
  },
);
