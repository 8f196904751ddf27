/**
 * A standby that is promoted between its request for a receiver and the start of that would sleep until its next attempt to
 * stream. A postmaster that hangs for a moment gets both requests at once.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { signal } from "../../../agent/os/processes.ts";
import { isReceiver } from "../../../agent/engine/postgres/host/postmaster.ts";
import { until } from "../../support/harness/until.ts";
import { mustSucceed, postmasterOf, query, replicate, STEP_MS, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { createEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";

test.each(newestOnly)(
  "a PostgreSQL $major standby is promoted at once, even while it waits out wal_retrieve_retry_interval",
  async (tested) => {
    const stage = await createEngines(POSTGRES, { count: 2, binDirectory: tested.binDirectory });
    onTestFinished(() => stage.close());
    await replicate(stage);
    const [primary, { member, engine }] = stage.nodes as [Node, Node];
    await query(primary.member, "CREATE TABLE kept (id int)");
    await until("the replica has replayed the new timeline", async () => {
      const [row] = await query(member, "SELECT to_regclass('kept') AS name");
      return row?.["name"] === "kept";
    });
    const pidOf = async (type: string) =>
      Number((await query(member, `SELECT pid FROM pg_stat_activity WHERE backend_type = '${type}'`))[0]?.["pid"]);
    const [startup, receiver] = [await pidOf("startup"), await pidOf("walreceiver")];
    expect(isReceiver(receiver)).toBe(true);
    const postmaster = postmasterOf(member.dataDirectory);
    await query(member, "ALTER SYSTEM SET wal_retrieve_retry_interval = '1h'");
    await query(member, "ALTER SYSTEM SET primary_slot_name = 'another'");

    signal(postmaster, "SIGSTOP");
    onTestFinished(() => signal(postmaster, "SIGCONT"));
    signal(startup, "SIGHUP");
    await until("the receiver has ended for the new setting", async () => !isReceiver(receiver));
    const promoted = engine.promote(3, STEP_MS);
    await until("the promotion is requested", async () => existsSync(join(member.dataDirectory, "promote")));
    signal(postmaster, "SIGCONT");

    await mustSucceed(promoted);
    expect((await engine.observe()).report).toMatchObject({ writable: true });
  },
);
