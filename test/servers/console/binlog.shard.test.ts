/**
 * The transcripts of Tungsten's manual, and Slony's failover, on MariaDB and MySQL: one dataservice of each plays them all.
 * The other files of this folder say more about each, on PostgreSQL.
 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { tellOfReplicators } from "./replicators.ts";
import { isIn, Story } from "./story.ts";

let story: Story;

/** Of equally advanced replicas db2 is chosen. After the flush the coordinator has heard that they are. */
async function calmAndLevel(): Promise<void> {
  await story.calm();
  expect((await story.type("cluster flush")).status).toBe(0);
}

describe.each([MARIADB, MYSQL])("$title", (database) => {
  beforeAll(async () => {
    story = await Story.open(database);
  });

  afterAll(() => story.close());

  describe("the replication commands taken from Tungsten's console", () => {
    tellOfReplicators(() => story);
  });

  describe("Understanding Datasource States", () => {
    it("members go to SHUNNED, OFFLINE and FAILED as Tungsten's manual describes", async () => {
      await story.calm();
      expect(await story.play("shun")).toBe(0);
      await story.untilPage("manually-shunned");
      await story.type("set policy manual");
      expect(await story.play("recover-merely-shunned")).toBe(0);
      await story.untilPage("offline-in-manual");
      expect(await story.play("online")).toBe(0);
      await story.cluster.host("db3").kill();
      await story.untilPage("replica-failed");
      expect(await story.play("recover-replica")).toBe(0);
    });
  });

  describe("Switching Primary Hosts", () => {
    it("`switch` and `switch to` move the primary", async () => {
      await calmAndLevel();
      expect(await story.play("switch")).toBe(0);
      await story.untilPage("db2-master");
      expect(await story.play("switch-to")).toBe(0);
      await story.untilPage("db3-master");
    });

    it("without a primary `recover` fails, but returning one member to service with a forced `welcome` brings all members ONLINE", async () => {
      expect(await story.play("shun-primary-by-force")).toBe(0);
      await story.untilPage("primary-shunned");
      expect(await story.play("no-active-primary")).toBe(1);
      expect(await story.play("welcome-by-force")).toBe(0);
      await story.untilPage("db3-master");
    });

    it("a primary whose host is lost is replaced, returns read-only, and is made a replica by `recover`", async () => {
      await story.calm();
      await story.cluster.host("db1").crash();
      await story.untilPage("host-lost");
      await story.cluster.host("db1").start();
      await story.untilPage("failed-over-and-back");
      expect(await story.refusesWrites("db1")).toBe(true);
      expect(await story.play("recover-former-primary")).toBe(0);
      await story.untilPage("db2-master");
    });

    it("`datasource db1 fail` starts the automatic failover", async () => {
      await story.calm();
      expect(await story.play("fail-primary")).toBe(0);
      await story.untilPage("failed-over");
      expect(await story.play("recover-former-primary")).toBe(0);
    });
  });

  describe("recovering from a failed primary by hand", () => {
    it("works in MAINTENANCE with `expert`, `datasource db1 fail` and `failover`", async () => {
      await calmAndLevel();
      expect(await story.play("set-policy-maintenance")).toBe(0);
      await story.cluster.host("db1").kill();
      await story.untilPage("maintenance-server-stopped");
      expect(await story.play("fail-in-expert-mode")).toBe(0);
      await story.untilPage("manually-failed");
      expect(await story.play("failover-by-hand")).toBe(0);
      await story.untilPage("failed-over-by-hand");
    });
  });

  describe("a failover to a named replica, as with Slony's FAILOVER", () => {
    // Spec: CHOOSE-5, REPLICATOR-2
    it("the named replica first catches up from a replica that is ahead, and is then promoted; the failed primary can be removed", async () => {
      await story.calm();
      expect((await story.type("set policy manual", "replicator db2 offline")).status).toBe(0);
      await story.sql("insert into story values (601)");
      expect((await story.type("cluster flush")).status).toBe(0);
      await story.cluster.host("db1").kill();
      await story.until("db1 is FAILED, and db3 has lost its stream", (status) => {
        const db3 = status.datasources.find(({ member }) => member === "db3");
        return isIn(status, "db1", "failed") && status.operation === null && db3?.replicator.state === "synchronizing";
      });
      expect((await story.type("replicator db2 online")).status).toBe(0);
      expect(await story.play("failover-to-the-one-behind")).toBe(0);
      expect(await story.sql("select n from story where n = 601")).toHaveLength(1);
      await story.sql("insert into story values (602)");
      await story.untilRow("db3", 602);
      expect((await story.type("member remove db1")).status).toBe(0);
      expect((await story.cluster.status()).datasources.map(({ member }) => member)).toEqual(["db2", "db3"]);
    });
  });
});
