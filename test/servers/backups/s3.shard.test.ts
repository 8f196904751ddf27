/**
 * A second repository of pgBackRest in object storage. The server is SeaweedFS, on loopback.
 * Spec: BACKUP-1, BACKUP-3
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { NotInstalled } from "../../support/harness/binaries.ts";
import { example } from "../../support/harness/hosts/page.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { GOOD } from "../../unit/agent/certificates.ts";
import { Stanza } from "./stanza.ts";

const WEED = "/opt/interrex-seaweedfs/bin/weed";
const KEYS = { accessKey: "test-key", secretKey: "test-secret" };

if (!existsSync(WEED)) throw new NotInstalled("SeaweedFS is not installed: `.ci/install --all`");

/** Returns the manual's options of `repo2`, with this server's address and keys. */
async function startS3(): Promise<string[]> {
  const directory = mkdtempSync(join(tmpdir(), "interrex-s3-"));
  const parts = ["master", "volume", "filer", "s3"];
  const ports = await fixedPorts(2 * parts.length);
  const [, , filer, s3] = ports;
  const identities = [{ name: "test", credentials: [KEYS], actions: ["Admin", "Read", "Write", "List"] }];
  for (const [name, text] of Object.entries({ ...GOOD, config: JSON.stringify({ identities }) }))
    writeFileSync(join(directory, name), text);
  const words = [
    "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false",
    ...parts.map((part, n) => `-${part}.port=${ports[n]} -${part}.port.grpc=${ports[n + parts.length]}`),
    "-master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 -filer.localSocket=filer.sock",
    "-s3 -s3.config=config -s3.key.file=key -s3.cert.file=cert -s3.localSocket=s3.sock -s3.port.iceberg=0",
  ].flatMap((line) => line.split(" "));
  const logFile = join(directory, "log");
  const log = openSync(logFile, "a");
  const weed = spawn(WEED, words, { cwd: directory, env: { HOME: directory }, stdio: ["ignore", log, log] });
  const ended = once(weed, "exit");
  onTestFinished(async () => {
    weed.kill("SIGKILL");
    await ended;
    for (const [n, part] of parts.entries())
      rmSync(`/tmp/seaweedfs-${part}-grpc-${ports[n + parts.length]}.sock`, { force: true });
    rmSync(directory, { recursive: true });
  });
  await until("the S3 server", { deadlineMs: 120_000, everyMs: 200 }, () => {
    const said = readFileSync(logFile, "utf8");
    return /Start Seaweed S3 API Server .* https port/.test(said) || notYet(said.slice(-1_000));
  });
  // A bucket is a directory of the filer.
  expect((await fetch(`http://127.0.0.1:${filer}/buckets/backups/`, { method: "POST" })).ok).toBe(true);
  const options = [
    `storage-port=${s3} storage-verify-tls=n`,
    "s3-endpoint=127.0.0.1 s3-uri-style=path s3-region=local s3-key-type=shared",
    `s3-key=${KEYS.accessKey} s3-key-secret=${KEYS.secretKey}`,
  ].flatMap((line) => line.split(" "));
  const lines = [...example("s3-repository").commands, ...options.map((option) => `repo2-${option}`)];
  // The last line of each option counts.
  return [...new Map(lines.map((line) => [line.split("=")[0], line])).values()];
}

test("a replica is restored from object storage when the first repository is lost", async () => {
  // It ends last: an archiver would wait for it.
  const s3 = await startS3();
  const stanza = await Stanza.make();
  onTestFinished(() => stanza.cluster.remove());
  const near = stanza.own("near");
  stanza.configure([`repo1-path=${near}`, "repo1-bundle=y", "repo1-retention-full=1", ...s3]);
  await stanza.pgbackrest("--no-online stanza-create");
  await stanza.cluster.open();
  await stanza.sql("INSERT INTO kept SELECT generate_series(1, 500)");
  const label = await stanza.backUp(stanza.keys);
  const [far] = await stanza.labelsIn(2);
  expect([label, stanza.warnings]).toEqual([`${(await stanza.labelsIn(1))[0]} in repo1, ${far} in repo2`, []]);

  rmSync(join(near, "backup"), { recursive: true });
  rmSync(join(near, "archive"), { recursive: true });
  const outcome = await stanza.restore(stanza.keys);
  expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining(`the backup ${far} in repo2`) });
  expect(stanza.warnings).toEqual(["repo1 cannot be used: missing stanza path"]);
  expect(await stanza.rowsOfReplica()).toBe(500);
});
