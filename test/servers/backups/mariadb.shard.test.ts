/** Backups by mariadb-backup. */
import { expect, onTestFinished, test } from "vitest";
import { AGENT, MARIADB } from "../../support/harness/mariadb.ts";
import { backupsOf, connect, hasSession, tellBinlogStory } from "./binlog.ts";
import { untilSo } from "./story.ts";

const story = tellBinlogStory({
  database: MARIADB,
  tool: "mariadb-backup",
  checked: "mariadb-backup",
  statement: "BACKUP STAGE",
  needsPrimary: true,
  // A server allows one backup at a time.
  hold: async (member) => {
    const connection = await connect(member);
    await connection.query("BACKUP STAGE START");
    return () => connection.destroy();
  },
});

// Spec: BACKUP-2
test("commits blocked by a backup's lock are not reported as a stalled disk, and a tool that holds the lock too long is terminated", async () => {
  const member = story.member("db1");
  const engine = MARIADB.engineOf(member, await story.stage.pristine());
  onTestFinished(() => engine.close());
  const statements = "BACKUP STAGE START; BACKUP STAGE BLOCK_COMMIT; USE interrex;";
  const backups = await backupsOf(story, {
    backup_command: `(echo '${statements}'; sleep 300) | mariadb --no-defaults --user=${AGENT}`,
    backup_lock_timeout_ms: 1_000,
  });
  const failure = backups
    .make(AbortSignal.timeout(180_000), { onProgress: () => {}, warn: () => {} })
    .catch((error: unknown) => error);
  await untilSo("the lock", () => hasSession(member, "db = 'interrex'"));
  const written = story.write();
  const waits = () => hasSession(member, "state = 'Waiting for backup lock'");
  await untilSo("the write", async () => {
    const { report, health } = await engine.observe();
    const isStalled = health.commitWaitMs !== null && (await waits());
    expect([report.state, isStalled]).toEqual(["running", false]);
    return Promise.race([written.then(() => true), waits().then(() => false)]);
  });
  expect(await failure).toMatchObject({ code: "blocks-writes" });
});
