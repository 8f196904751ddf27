/** The most advanced replica comes first: it is chosen, or the one that is named first fetches the rest from it. */
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { parseLsn } from "#shared/domain/position.ts";
import { holdReceiver } from "./receiver.ts";
import { ENGINES, isIn, progressOf, Story } from "./story.ts";

/** More than the sockets between two servers can hold: what a frozen receiver has not read is then lost with its primary. */
const ROWS = 40_000;
const BULK = {
  postgres: `insert into bulk select g, repeat(md5(g::text), 30) from generate_series(1, ${ROWS}) g`,
  mariadb: `insert into bulk select seq, repeat(md5(seq), 30) from seq_1_to_${ROWS}`,
};
const COUNT = "select cast(count(*) as integer) as n from bulk";

describe.each(ENGINES)("$title", (database) => {
  let story: Story;

  beforeAll(async () => {
    story = await Story.open(database);
  });

  beforeEach(() => story.calm());

  afterAll(() => story.close());

  // Spec: CHOOSE-4
  it("a failover promotes the most advanced replica, not the first by name", async () => {
    await loseDb1WithDb2Behind(story, "automatic");
    const { primary } = await story.until(
      "a successor",
      (status) => status.primary !== null && status.primary !== "db1",
    );
    expect(primary).toBe("db3");
    expect(await story.sql(COUNT)).toEqual([{ n: ROWS }]);
  });

  // Spec: CHOOSE-5
  it("a failover to a named replica that lags lets it first catch up from the other replica, so that it has every row", async () => {
    await loseDb1WithDb2Behind(story, "manual");
    await story.until("db1 is FAILED", (status) => isIn(status, "db1", "failed"));
    expect(await story.play("failover-to-the-one-behind")).toBe(0);
    expect((await story.cluster.status()).primary).toBe("db2");
    expect(await story.sql(COUNT)).toEqual([{ n: ROWS }]);
  });
});

/** While db2 receives nothing, rows are written that db3 has; then the primary's server dies, and db2 continues. */
async function loseDb1WithDb2Behind(story: Story, policy: string): Promise<void> {
  await story.type(`set policy ${policy}`);
  await story.sql("drop table if exists bulk");
  await story.sql("create table bulk(n int, filler text)");
  const letGo = await holdReceiver(story.cluster.host("db2"));
  try {
    const all = await writeBulk(story);
    await story.until("db3 has all", (status) => progressOf(status, "db3") >= all);
    await story.cluster.host("db1").kill();
  } finally {
    await letGo();
  }
}

/** Writes the rows, and returns the progress of a member that has them. */
async function writeBulk(story: Story): Promise<number> {
  if (story.cluster.database.engine === "postgres") {
    await story.sql(BULK.postgres);
    const [end] = await story.sql("select pg_current_wal_flush_lsn()::text as lsn");
    return Number(parseLsn(String(end?.["lsn"])));
  }
  await story.sql(BULK.mariadb);
  const [end] = await story.sql("select substring_index(@@gtid_binlog_pos, '-', -1) as reached");
  return Number(end?.["reached"]);
}
