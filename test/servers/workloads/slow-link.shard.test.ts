/** With `archive_mode`, PostgreSQL's stop fills its WAL segment with 16 MB of zeros. Spec: SWITCH-5 */
import { spawnSync } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { withSession } from "../../support/harness/session.ts";
import { clusterOf, eventsOf } from "./cluster.ts";

const TABLE = `inet test_slow_link_${process.pid}`;
const LINK = "limit rate over 1250 kbytes/second burst 256 kbytes drop";

const nft = (input: string) => spawnSync("nft", ["-f", "-"], { input, encoding: "utf8" });
const hasNft = nft("list tables").status === 0;

test(
  "a switch succeeds over a 10 Mbit/s replication link, and all members follow the new primary",
  { skip: !hasNft, timeout: 300_000 },
  async () => {
    const cluster = await clusterOf(POSTGRES, { lines: ["archive_mode = on", "archive_command = 'true'"] });
    const [first = 0, second = 0] = cluster.servers.map(({ port }) => port);
    const query = (port: number, sql: string) =>
      withSession({ port, deadlineMs: 60_000 }, (client) => client.query(sql));
    await query(first, "CREATE TABLE kept AS SELECT 1 AS n");
    onTestFinished(() => void nft(`delete table ${TABLE}`));
    const rule = `iif lo tcp sport ${first} ${LINK}`;
    const slowed = nft(`table ${TABLE} { chain input { type filter hook input priority 0; ${rule}; }; }`);
    expect(slowed).toMatchObject({ status: 0, stderr: "" });

    expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
    expect(await cluster.untilOnline()).toMatchObject({ primary: "db2" });
    expect((await query(second, "SELECT n FROM kept")).rows).toEqual([{ n: 1 }]);
    expect((await eventsOf(cluster)).map(({ kind }) => kind)).toContain("tail-salvaged");
  },
);
