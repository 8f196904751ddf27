/** A standby that fetches log from an archive as well: the end of its stream is not the end of what it receives. */
import { existsSync, mkdirSync, chownSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { parseLsn } from "#shared/domain/position.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { configure, query, reload, replicate, setLogins, STEP_MS, untilSeen, type Node } from "./members.ts";
import { killServer } from "./kill-server.ts";
import { newestOnly } from "../../support/servers/servers.ts";

const RETRY_MS = 1_000;

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;
  let archive: string;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: tested.binDirectory,
      settings: ["archive_mode = on", `wal_retrieve_retry_interval = ${RETRY_MS}`],
    });
    [primary, replica] = stage.nodes as [Node, Node];
    archive = join(primary.member.dataDirectory, "..", "..", "archive");
    mkdirSync(archive);
    if (stage.account) chownSync(archive, stage.account.uid, stage.account.gid);
    configure(primary.member, [`archive_command = 'cp %p ${archive}/part && mv ${archive}/part ${archive}/%f'`]);
    configure(replica.member, [`restore_command = 'cp ${archive}/%f %p'`]);
    await replicate(stage);
  });

  afterAll(() => stage.close());

  // Spec: FREEZE-1
  test("a standby that has lost its stream first fetches newer WAL from the archive, and only then reports its position as final", async () => {
    // Its stream ends and does not come back, and the primary writes on.
    setLogins(primary.member, ["local all all trust", "host all all 127.0.0.1/32 trust"]);
    reload(primary.member);
    await query(primary.member, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication");
    await query(primary.member, "CREATE TABLE kept (id int)");
    const [row] = await query(
      primary.member,
      "SELECT pg_walfile_name(pg_switch_wal()) AS file, pg_current_wal_lsn()::text AS lsn",
    );
    const file = join(archive, String(row?.["file"]));
    await until("the archived segment", { deadlineMs: STEP_MS, everyMs: 1 }, () =>
      existsSync(file) ? file : notYet(file),
    );
    killServer(primary.member.dataDirectory);
    const final = await untilSeen(replica.engine, "a final position", ({ receiver }) => !receiver.streaming);
    expect(parseLsn(final.position?.lsn ?? "0/0")).toBeGreaterThanOrEqual(parseLsn(String(row?.["lsn"])));
    const endMs = performance.now() + 3 * RETRY_MS;
    while (performance.now() < endMs) {
      const { position, receiver } = await replica.engine.observe();
      expect({ position, streaming: receiver.streaming }).toEqual({ position: final.position, streaming: false });
    }
  });
});
