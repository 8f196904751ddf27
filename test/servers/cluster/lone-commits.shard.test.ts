/** What ends the outage of a pair whose replica lacks commits. Spec: SYNC-15 */
import { chmodSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { expectNothingLost, loseLoneCommits, expectOldPrimaryToResume, untilProblem } from "./lone-commits.ts";

describe.each(ALL_DATABASES)(
  "a pair of $title whose replica lacks commits, after the primary's host is lost,",
  (database) => {
    test("loses nothing if the host returns, and its server no longer starts", async () => {
      const outage = await loseLoneCommits(database);
      const old = outage.cluster.host("db1");
      const needed = database.engine === "postgres" ? "pg_hba.conf" : "ibdata1";
      chmodSync(join(outage.cluster.member("db1").dataDirectory, needed), 0);
      await old.startAgent();
      await expectNothingLost(outage, "db2");
    });

    test("continues after `failover --accept-loss`, and reports the loss", async () => {
      const { cluster, writer } = await loseLoneCommits(database);
      expect(await cluster.rex(["--yes", "failover", "--accept-loss"])).toMatchObject({ status: 0 });
      await writer.more(10);
      await writer.stop();
      expect((await writer.lost()).length).toBeGreaterThanOrEqual(50);
      await untilProblem(cluster, "writes-lost");
    });
  },
);

test.each(ALL_DATABASES.filter(({ engine }) => engine !== "postgres"))(
  "a pair of $title whose replica lacks commits waits for the old primary's host, and loses nothing",
  (database) => expectOldPrimaryToResume(database),
);
