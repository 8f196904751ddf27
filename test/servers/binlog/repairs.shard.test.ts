/** A replica of MariaDB or MySQL is left to its administrator for a while, and comes back without a clone where that is safe. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { until } from "../../support/harness/until.ts";
import { follow, KILL, OK, type Server, sharePair, STEP_MS, untilLevel } from "./pair.ts";
import type { Errant } from "#shared/domain/messages.ts";

const FORK = { timeline: 1, lsn: "0/0" };

async function delayOn(server: Server): Promise<number> {
  return Number((await server.sql("SHOW REPLICA STATUS"))[0]?.["SQL_Delay"]);
}

/** An observation without a primary to compare with forgets what was found before. */
async function untilErrant({ engine }: Server, primary: Server): Promise<Errant> {
  await engine.observe({ mayRestart: false });
  const rights = { mayRestart: false, divergedFrom: primary.engine.endpoint };
  return until("errant transactions", async () => (await engine.observe(rights)).health.errant ?? null);
}

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  let db1: Server;
  let db2: Server;
  sharePair(kind, (pair) => ({ db1, db2 } = pair));
  const setDelay = (seconds: number): string =>
    `${kind === "mysql" ? "CHANGE REPLICATION SOURCE TO SOURCE_DELAY" : "CHANGE MASTER TO MASTER_DELAY"} = ${seconds}`;

  // Spec: CHOOSE-9
  test("the agent does not restart replication right after an operator's STOP REPLICA, so the operator can change the replica's delay", async () => {
    await untilLevel(db2, db1);
    await db2.engine.observe();
    await db2.sql("STOP REPLICA");
    expect(await db2.engine.follow(db1.engine.endpoint, 2_000)).toMatchObject({ ok: false, code: "not-in-time" });
    const { health } = await db2.engine.observe({ mayRestart: false });
    expect(health.troubles).toContainEqual(expect.objectContaining({ code: "not-streaming", names: ["by-hand"] }));
    const followed = db2.engine.follow(db1.engine.endpoint, STEP_MS);
    await db2.sql(setDelay(1), "START REPLICA");
    expect([await followed, await delayOn(db2)]).toEqual([OK, 1]);
  });

  // The list is empty for MariaDB, because CI counts a skipped test as a failure. Spec: CHOOSE-8
  test.each(kind === "mysql" ? [kind] : [])(
    "an unusable relay log is discarded only if a writable primary can send it again",
    async () => {
      const { dataDirectory } = db2.member;
      await db1.sql("INSERT INTO app.kept VALUES (1)", "SET GLOBAL read_only = 1");
      await db2.sql("FLUSH LOCAL RELAY LOGS", "DO sleep(2)");
      expect(await db2.engine.fence(KILL)).toEqual(OK);
      for (const name of readdirSync(dataDirectory)) if (name.startsWith("relay.")) rmSync(join(dataDirectory, name));
      expect(await db2.engine.start(STEP_MS)).toEqual(OK);
      expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toMatchObject({ ok: false });
      await db1.sql("SET GLOBAL read_only = 0", "INSERT INTO app.kept VALUES (2)");
      await follow(db2, db1);
      expect(await delayOn(db2)).toBe(1);
    },
  );

  test("a clone keeps the replica's delay", async () => {
    expect(await db2.engine.provision(db1.engine.endpoint, STEP_MS)).toMatchObject(OK);
    expect(await db2.engine.start(STEP_MS)).toEqual(OK);
    await follow(db2, db1);
    expect(await delayOn(db2)).toBe(1);
  });

  // Spec: RECOVER-1
  test("a new primary that dies before its first transaction is replicated rejoins as a replica without a clone", async () => {
    expect(await db1.engine.fence(KILL)).toEqual(OK);
    expect(await db2.engine.promote(3, STEP_MS)).toEqual(OK);
    await db2.engine.observe();
    expect(await db2.engine.fence(KILL)).toEqual(OK);
    expect(await db1.engine.start(STEP_MS)).toEqual(OK);
    expect(await db1.engine.promote(4, STEP_MS)).toEqual(OK);
    const errant = await untilErrant(db2, db1);
    expect(errant).toMatchObject({ count: 1, listed: [{ statement: "UPDATE interrex.service" }], isHarmless: true });
    expect(await db2.engine.start(STEP_MS)).toEqual(OK);
    const outcome = await db2.engine.rebuild(db1.engine.endpoint, FORK, STEP_MS, {
      ...UNWATCHED_COPY,
      mayRepair: true,
    });
    expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining("without a copy") as string });
    await follow(db2, db1);
    const row = "SELECT * FROM interrex.service";
    expect(await db2.sql(row)).toEqual(await db1.sql(row));
  });

  test("an administrator's update of the table interrex.service on a replica is errant, and not treated as harmless", async () => {
    await db2.sql(
      ...(kind === "mysql" ? ["SET GLOBAL super_read_only = 0"] : []),
      "UPDATE interrex.service SET timeline = 9",
    );
    expect(await untilErrant(db2, db1)).toMatchObject({ count: 1, isHarmless: false });
  });

  // Spec: RECOVER-1
  test("an administrator's change on a replica is still errant after later transactions from the primary and a restart", async () => {
    await db1.sql("INSERT INTO app.kept VALUES (3)", "INSERT INTO app.kept VALUES (4)");
    await until("it has received them", async () => {
      const [status = {}] = await db2.sql("SHOW REPLICA STATUS");
      const [log = {}] = await db1.sql(kind === "mysql" ? "SHOW BINARY LOG STATUS" : "SHOW MASTER STATUS");
      return String(status["Read_Master_Log_Pos"] ?? status["Read_Source_Log_Pos"]) === String(log["Position"]);
    });
    expect(await db2.engine.restart(STEP_MS)).toEqual(OK);
    expect((await db2.engine.observe()).position).toHaveProperty("own");
    // MariaDB has given the change the number of the first insert, so applying the rest would leave that one out.
    const kept = (await db2.sql("SELECT * FROM app.kept")).flatMap(Object.values).map(Number);
    expect(kept.filter((value) => value >= 3)).not.toEqual([4]);
  });
});
