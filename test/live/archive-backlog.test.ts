/** A primary dies with much that it has not archived yet: its successor archives all of that. */
import { chmodSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { mustBeOk, Replicated, STEP_MS } from "./replicated.ts";
import { servers } from "./servers.ts";

/** With little in them the successor has little to write, and its first checkpoint is over at once. */
const SEGMENTS = 12;

// Spec: SLOT-2
describe.each(servers)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let archive: string;

  beforeAll(async () => {
    cluster = await Replicated.make(server, {
      count: 2,
      settings: (directory) => [
        "archive_mode = on",
        // As PostgreSQL comes: nothing else keeps the log.
        "wal_keep_size = 0",
        // No checkpoint comes before the end.
        "max_wal_size = 2GB",
        // Both are slower than the first checkpoint of the successor, and no file is overwritten.
        `archive_command = 'cd ${directory}/archive && test -e go && test ! -e %f && sleep 0.2 && cp "$OLDPWD/%p" %f'`,
        `restore_command = 'sleep 0.2; cp ${directory}/archive/%f "%p"'`,
      ],
    });
    archive = join(cluster.directory, "archive");
    mkdirSync(archive);
    chmodSync(archive, 0o777);
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  test("the archive has no hole", async () => {
    const [primary, successor] = [cluster.node(0), cluster.node(1)];
    const written: string[] = [];
    for (let segment = 0; segment < SEGMENTS; segment += 1) {
      await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
      const [row] = await cluster.sql(primary, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
      written.push(String(row?.["file"]));
    }
    await cluster.untilSame(primary, successor);
    await cluster.kill(primary);
    writeFileSync(join(archive, "go"), "");
    mustBeOk(await successor.engine.promote(3, STEP_MS));
    const wal = join(successor.member.dataDirectory, "pg_wal");
    const missing = () => written.filter((file) => !existsSync(join(archive, file)));
    await cluster.eventually("each segment is archived or gone", () =>
      missing().every((file) => !existsSync(join(wal, file))),
    );
    expect(missing()).toEqual([]);
  });
});
