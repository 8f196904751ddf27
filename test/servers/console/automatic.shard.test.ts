/** AUTOMATIC: a failover, the way back, and what is left to do when nobody may succeed. Spec: POLICY-4 */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { isIn, Story } from "./story.ts";

let story: Story;

beforeAll(async () => {
  story = await Story.open();
});

afterAll(() => story.close());

describe("the primary's server is killed", () => {
  beforeAll(() => story.calm());

  it("`ls` shows db2 as the master, and the former primary as db1(master:SHUNNED(FAILED-OVER-TO-db2)) with its server STOPPED", async () => {
    await story.cluster.host("db1").kill();
    await story.untilPage("failed-over");
    await story.sql("insert into story values (101)");
    expect(await story.sqlOn("db2", "select n from story where n = 101")).toHaveLength(1);
  });

  // Spec: STATE-4
  it("if the former primary's server is started by hand after the failover, it refuses writes and the member stays SHUNNED", async () => {
    await story.cluster.host("db1").launchServer();
    await story.untilPage("failed-over-and-back");
    expect(await story.refusesWrites("db1")).toBe(true);
    await story.during(2_000, "db1 stays out", (status) => isIn(status, "db1", "shunned") && status.primary === "db2");
  });

  // Spec: RECOVER-1
  it("`recover` makes db1 a replica of db2, printing each step, and db1 is ONLINE with every row", async () => {
    expect(await story.play("recover-former-primary")).toBe(0);
    await story.untilPage("db2-master");
    await story.untilRow("db1", 101);
  });
});

describe("the primary is failed by hand", () => {
  beforeAll(() => story.calm());

  it("`datasource db1 fail` sets db1 to FAILED, and a failover follows as if its server had died", async () => {
    expect(await story.play("fail-primary")).toBe(0);
    await story.untilPage("failed-over");
  });
});

describe("a former primary and a shunned replica are out of service", () => {
  beforeAll(() => story.calm());

  // Spec: RECOVER-4
  it("a single `recover` brings both members back, and prints how many it has recovered", async () => {
    await story.type("datasource db3 shun");
    await story.cluster.host("db1").kill();
    await story.untilPage("two-out");
    expect(await story.play("recover-two")).toBe(0);
    await story.untilPage("db2-master");
  });
});

describe("no primary is left", () => {
  beforeAll(async () => {
    await story.calm();
    await story.type("switch to db3");
    await story.cluster.untilOnline();
  });

  it("after the primary is shunned by force, `ls` shows it as SHUNNED, and no replica is promoted", async () => {
    const { epoch } = await story.cluster.status();
    expect(await story.play("shun-primary-by-force")).toBe(0);
    await story.untilPage("primary-shunned");
    await story.during(2_000, "nobody reigns", (status) => status.primary === null && status.epoch === epoch);
  });

  // Spec: RECOVER-4
  it("`recover` is refused with the message DOES NOT HAVE AN ACTIVE PRIMARY", async () => {
    expect(await story.play("no-active-primary")).toBe(1);
    const { status, stdout } = await story.cluster.rex(["recover"]);
    expect(status).toBe(1);
    expect(stdout).toMatch(/^DATA SERVICE 'alpha' DOES NOT HAVE AN ACTIVE PRIMARY$/m);
  });

  it("without force, `welcome` refuses to return a shunned replica to service", async () => {
    expect(await story.play("welcome-refused")).toBe(1);
    expect(isIn(await story.cluster.status(), "db3", "shunned")).toBe(true);
  });

  it("with force, `welcome` returns the shunned replica db3 to service; db3 becomes the primary, and all members go ONLINE", async () => {
    expect(await story.play("welcome-by-force")).toBe(0);
    await story.untilPage("db3-master");
    await story.sql("insert into story values (102)");
    await story.untilRow("db1", 102);
    await story.untilRow("db2", 102);
  });
});
