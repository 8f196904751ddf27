/**
 * A second repository of pgBackRest in object storage. The server is SeaweedFS, on loopback.
 * Spec: BACKUP-1, BACKUP-3
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { example } from "../../support/harness/hosts/page.ts";
import { S3_KEYS, S3Server } from "../../support/harness/s3.ts";
import { Stanza } from "./stanza.ts";

/** Returns the manual's options of `repo2`, with this server's address and keys. */
async function startS3(): Promise<string[]> {
  const server = new S3Server();
  onTestFinished(() => server.stop());
  const s3 = await server.start();
  const options = [
    `storage-port=${s3} storage-verify-tls=n`,
    "s3-endpoint=127.0.0.1 s3-uri-style=path s3-region=local s3-key-type=shared",
    `s3-key=${S3_KEYS.accessKey} s3-key-secret=${S3_KEYS.secretKey}`,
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
