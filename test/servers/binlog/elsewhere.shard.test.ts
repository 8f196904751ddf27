/**
 * Transactions that come from elsewhere: those of a replayed binary log, which name another server, and those of a dump. The cases share
 * two servers. db1 is the primary of the first, and db2 of the others.
 * Spec: CHOOSE-4
 */
import { describe, expect, test } from "vitest";
import { comparePositions, hasReached, type Position } from "#shared/domain/position.ts";
import { printedRemedy } from "../check-remedies/printed.ts";
import { until } from "../../support/harness/until.ts";
import { statementsIn } from "./watched.ts";
import { follow, KILL, OK, type Server, sharePair, STEP_MS, untilLevel, untilSeen } from "./pair.ts";

const OUTSIDE = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";
const DUMPED = "bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb";

async function positionOf(server: Server): Promise<Position> {
  return (await untilSeen(server, "its position", ({ isWhole }) => isWhole)).position as Position;
}

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  let db1: Server;
  let db2: Server;
  let lastId = 0;

  sharePair(kind, (pair) => ({ db1, db2 } = pair));

  const insert = () => `INSERT INTO app.kept VALUES (${(lastId += 1)})`;
  const asOutsider = () => (kind === "mysql" ? `SET gtid_next = '${OUTSIDE}:${lastId + 1}'` : "SET server_id = 7");

  test("transactions that the primary logs under a foreign server id advance the position as usual, also just before a failover", async () => {
    let before = await positionOf(db1);
    for (const isOutsider of [true, false, true]) {
      await db1.sql(...(isOutsider ? [asOutsider()] : []), insert());
      await untilLevel(db2, db1);
      const now = await positionOf(db2);
      expect([comparePositions(now, before), hasReached(now, before)]).toEqual(["covers", true]);
      before = now;
    }
    expect(await db1.engine.fence(KILL)).toEqual(OK);
    expect(await positionOf(db1)).toEqual(before);
    expect(await db2.engine.promote(3, STEP_MS)).toEqual(OK);
    await db2.sql(asOutsider(), insert());
    expect((await positionOf(db2)).history.at(-1)).toEqual({ timeline: 2, endLsn: before.lsn });
    expect(await db1.engine.start(STEP_MS)).toEqual(OK);
    await follow(db1, db2);
  });

  test("a primary that replicates from a source outside the dataservice is reported", async () => {
    const source = kind === "mysql" ? "REPLICATION SOURCE TO SOURCE" : "MASTER TO MASTER";
    const { host, port } = db2.engine.endpoint;
    const word = source.split(" ").at(-1);
    // The login is refused, so the receiver keeps trying.
    await db2.sql(
      `CHANGE ${source}_HOST = '${host}', ${word}_PORT = ${port}, ${word}_USER = 'nobody'`,
      "START REPLICA",
    );
    const { health } = await untilSeen(db2, "it answers", ({ isWhole }) => isWhole);
    expect(health.troubles).toContainEqual({ code: "outside-source", detail: `${host}:${port}` });
    await db2.sql("STOP REPLICA", "RESET REPLICA ALL");
  });

  // Spec: CHOOSE-6
  test.each([kind].filter((one) => one === "mysql"))(
    "a replica is reported to lack transactions after the primary loads a dump that sets gtid_purged, until it is provisioned again",
    async () => {
      await db2.sql("SET sql_log_bin = 0", `SET GLOBAL gtid_purged = '+${DUMPED}:1-50'`, insert());
      await untilSeen(db1, "it lacks them", ({ health }) => health.unlogged === 50);
      expect(await db1.engine.provision(db2.engine.endpoint, STEP_MS)).toMatchObject(OK);
      expect(await db1.engine.start(STEP_MS)).toEqual(OK);
      await follow(db1, db2);
      expect((await db1.engine.observe()).health.unlogged).toBeUndefined();
    },
  );

  test.each([kind].filter((one) => one === "mariadb"))(
    "a second GTID domain is reported, and the server has a log position again once the printed remedy has deleted that domain",
    async () => {
      await db2.sql("SET gtid_domain_id = 7, gtid_seq_no = 5000", insert());
      const seen = await untilSeen(db1, "it has no position", ({ position }) => position === null);
      expect(seen.health.troubles).toMatchObject([{ code: "several-domains", detail: "it has GTID domains 0 and 7" }]);
      const [rotate = "", purge = "", remove = ""] = statementsIn(printedRemedy(seen, "several-domains"));
      for (const { sql } of [db1, db2]) {
        const [newest] = await sql(rotate, "SHOW MASTER STATUS");
        // A log that a replica is still reading is not purged yet.
        await until("the domain is deleted", () =>
          sql(purge.replace("NEWEST", String(newest?.["File"])), remove.replace("(N)", "(7)")).catch(() => null),
        );
      }
      const position = await positionOf(db2);
      expect(await positionOf(db1)).toEqual(position);
      await db1.sql("STOP REPLICA");
      expect(await positionOf(db1)).toEqual(position);
      await follow(db1, db2);
    },
  );

  test("a transaction written on a replica under a foreign server id is reported as errant, also after a restart while the primary is down", async () => {
    await db1.sql(asOutsider(), ...(kind === "mysql" ? ["BEGIN", "COMMIT"] : [insert()]));
    const { position } = await untilSeen(db1, "it is errant", (seen) => seen.position?.own !== undefined);
    for (const { engine } of [db2, db1]) expect(await engine.fence(KILL)).toEqual(OK);
    expect(await db1.engine.start(STEP_MS)).toEqual(OK);
    expect(await positionOf(db1)).toEqual(position);
  });
});
