/** A switch that meets a long transaction. `INTERREX_ROWS=1000000` makes it a large one. Spec: SWITCH-3, SWITCH-10 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ENGINES, Story } from "./story.ts";

const ROWS = Number(process.env["INTERREX_ROWS"] ?? 1_000);
/** MariaDB and MySQL count whole seconds. */
const LONG_MS = 2_000;

describe.each([...ENGINES, MYSQL])("$title", (database) => {
  let story: Story;
  const isPostgres = database === POSTGRES;

  beforeAll(async () => {
    story = await Story.open(database);
    await story.sql("create table job(n bigint primary key)");
    await story.sql(`insert into story values ${Array.from({ length: 1_000 }, (_, n) => `(${n})`).join()}`);
  });

  afterAll(() => story.close());

  /** An open transaction that writes the `turn`th range of rows. */
  async function beginJob(turn: number) {
    await story.cluster.untilOnline();
    const session = database.open(story.cluster.connectorPort);
    onTestFinished(() => session.cut("the story is over"));
    const { client } = session;
    await client.connect();
    const { rows } = await client.query(`select ${isPostgres ? "pg_backend_pid" : "connection_id"}() as id`);
    await client.query("begin");
    await client.query(
      `insert into job select ${turn * ROWS} + a.n * 1000 + b.n from story a, story b where a.n < ${ROWS / 1_000} order by 1`,
    );
    await pause(LONG_MS);
    const count = async () => (await story.sql(`select count(*) as n from job where n >= ${turn * ROWS}`))[0]?.["n"];
    return {
      client,
      named: `\n  session ${Number(rows[0]?.["id"])} \\(user=\\w+, database=\\w+, client=.+\\), open for \\d\\d? s, idle\n`,
      count,
    };
  }

  async function waitingSwitch() {
    const since = await story.lastEvent();
    const typed = story.type("switch to db2");
    await until("the wait", { deadlineMs: 30_000, everyMs: 50 }, async () =>
      (await story.eventsSince(since)).some(({ kind }) => kind === "open-transactions"),
    );
    return { typed };
  }

  /** Waits until the agent lists the open transactions, or has stopped. Only PostgreSQL shows a session's last statement. Spec: CANCEL-1 */
  async function untilListed(isListing: boolean) {
    if (!isPostgres) return;
    const listing = "select pid from pg_stat_activity where query like '%xact_start%' and pid <> pg_backend_pid()";
    await until(
      "the agent's wait",
      { deadlineMs: 30_000, everyMs: 50 },
      async () => (await story.sql(listing)).length > 0 === isListing || notYet(`listing: ${!isListing}`),
    );
  }

  it("a switch waits for a long transaction and names it; --no-kill and `cancel` end the switch and spare the transaction", async () => {
    const job = await beginJob(0);
    await story.type("set transaction_wait 200ms");
    const refused = await story.type("switch --no-kill");
    expect(refused.screen).toMatch(new RegExp(`DID NOT END, AND MUST NOT BE TERMINATED${job.named}`));
    expect(refused.screen).toContain("ROLLED BACK WHILE PREPARING: OPEN TRANSACTIONS");
    expect(refused.status).toBe(1);

    await story.type("set transaction_wait 2min");
    const cancelled = await waitingSwitch();
    await untilListed(true);
    expect((await story.type("cancel")).screen).toMatch(/CANCELLED\. 'db1@alpha' IS STILL THE MASTER\n/);
    expect((await cancelled.typed).status).toBe(1);
    await untilListed(false);

    const { typed } = await waitingSwitch();
    await story.sql("insert into job values (-1)");
    await job.client.query("commit");
    const { screen } = await typed;
    expect(screen).toMatch(new RegExp(`WAITING UP TO 120 S FOR 1 OPEN TRANSACTION ON 'db1@alpha'.*${job.named}`));
    expect(screen).toContain("WAS SUCCESSFUL");
    expect(screen).not.toContain("TERMINATED");
    expect(Number(await job.count())).toBe(ROWS);
  });

  it("a switch terminates and reports a long transaction after transaction_wait, before it holds any client", async () => {
    const job = await beginJob(1);
    await story.type("set transaction_wait 200ms");
    const { screen } = await story.type("switch");
    expect(screen).toMatch(
      new RegExp(`TERMINATED 1 OPEN TRANSACTION ON '\\w+@alpha'${job.named}WAITING .* ROLLBACK\nSavepoint`),
    );
    expect(screen).toContain("WAS SUCCESSFUL");
    await expect(job.client.query("commit")).rejects.toThrow(/./);
    expect(Number(await job.count())).toBe(0);
  });

  it("if a transaction stays open too long, `switch --no-kill` is rolled back, while a plain `switch` terminates and names the transaction", async () => {
    const job = await beginJob(2);
    await story.type("set transaction_wait_ms 0 drain 300ms flush 2s");
    expect((await story.type("switch --no-kill")).screen).toContain("ROLLED BACK WHILE DRAINING: OPEN TRANSACTIONS");
    await job.client.query("select 1");
    await story.type("set flush 1min");
    const { screen } = await story.type("switch");
    expect(screen).toMatch(new RegExp(`TERMINATED 1 OPEN TRANSACTION ON '\\w+@alpha'${job.named}PURGED`));
    expect(screen).toContain("WAS SUCCESSFUL");
    expect(Number(await job.count())).toBe(0);
  });
});
