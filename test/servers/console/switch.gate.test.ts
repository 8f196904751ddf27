/** The planned change of the primary, at rest and under two writing applications, and who may order it. */
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { countErrorsSince, errorsOpened } from "../../support/harness/figures.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { freezeReceiver } from "./receiver.ts";
import { ENGINES, progressOf, Story } from "./story.ts";

const ACKS_MS = 20_000;
const POLL_EVERY_MS = 10;

describe.each(ENGINES)("$title", (database) => {
  let story: Story;

  beforeAll(async () => {
    story = await Story.open(database);
  });

  afterAll(() => story.close());

  async function switchToTheMostCaughtUp(): Promise<number> {
    // MariaDB receives in a thread of its server, which cannot be held back alone: there both slaves are as good.
    if (database !== POSTGRES) return (await story.type("switch to db2")).status;
    const frozen = await freezeReceiver(story.cluster.host("db3"));
    try {
      await story.sql("insert into story values (302)");
      await story.until("db2 is ahead", (now) => progressOf(now, "db2") > progressOf(now, "db3"));
      return await story.play("switch");
    } finally {
      thawAll(frozen);
    }
  }

  describe("without load", () => {
    beforeAll(() => story.calm());

    // Spec: SWITCH-7
    it("switches to the most caught-up slave, printing each step, and the prior master is ONLINE as a slave", async () => {
      expect(await switchToTheMostCaughtUp()).toBe(0);
      await story.untilPage("db2-master");
    });

    it("switches to the slave that is named", async () => {
      expect(await story.play("switch-to")).toBe(0);
      await story.untilPage("db3-master");
      expect(await story.play("switch-back")).toBe(0);
    });

    it("says why a target is refused: not a member, already the master, or SHUNNED", async () => {
      expect(await story.play("switch-to-a-stranger")).toBe(1);
      expect(await story.play("switch-to-the-primary")).toBe(1);
      await story.type("datasource db3 shun");
      expect(await story.play("switch-to-a-shunned")).toBe(1);
    });
  });

  describe("under two writing applications", () => {
    let clients: WritingClients;

    beforeAll(() => story.calm());

    beforeEach(async () => {
      await story.calm();
      clients = new WritingClients({
        connectorPort: story.cluster.connectorPort,
        holdTimeoutMs: HOLD_TIMEOUT_MS,
        database,
      });
      await story.sql("drop table if exists writes");
      await clients.start();
      await untilAcks(100);
      return () => clients.abandon();
    });

    // Spec: SWITCH-2
    it("a switch gives no error to an application that connects for each write, and one error to an application that stays connected", async () => {
      const sinceMs = performance.now();
      const { screen, status } = await story.type("switch to db2");
      expect(screen).toMatch(/^SWITCH TO 'db2@alpha' WAS SUCCESSFUL$/m);
      expect(status).toBe(0);
      await untilAcks(clients.ackCount + 200);
      await clients.stop();
      expect(await errorsOfHeld(sinceMs)).toEqual([]);
      expect(countErrorsSince(clients.kept.errors, sinceMs)).toBe(1);
      const written = await clients.present();
      const acks = [...clients.perWrite.acks, ...clients.kept.acks];
      expect(acks.filter(({ n }) => !written.has(n))).toEqual([]);
    });

    // Spec: SWITCH-1
    it("a switch is rolled back when its target hangs: db1 stays the primary in the same epoch, and writes continue", async () => {
      const before = await story.cluster.status();
      const sinceMs = performance.now();
      const typed = story.type("switch to db2");
      await story.until("the switch is under way", ({ operation }) => operation?.kind === "switch");
      const frozen = await freezeAll("the target's server", () => story.cluster.host("db2").servers);
      try {
        const { screen, status } = await typed;
        expect(status).toBe(1);
        expect(screen).toMatch(/^THE SWITCH WAS ROLLED BACK WHILE .*: TARGET LOST\. 'db1@alpha' IS STILL THE MASTER$/m);
        expect(screen).toMatch(/^REVERT POLICY: MAINTENANCE => AUTOMATIC$/m);
        await untilAcks(clients.ackCount + 200);
        const after = await story.cluster.status();
        expect(after).toMatchObject({ epoch: before.epoch, primary: "db1", policy: "automatic" });
        expect(await errorsOfHeld(sinceMs)).toEqual([]);
      } finally {
        thawAll(frozen);
      }
    });

    /** A connection from before the hold is an open session, and is ended if its client pauses. */
    async function errorsOfHeld(typedMs: number) {
      const purge = (await story.eventsSince(0)).findLast(({ kind }) => kind === "sessions-purging");
      const sinceMs = Math.max(typedMs, (purge?.wallMs ?? 0) - performance.timeOrigin);
      return errorsOpened([...clients.perWrite.errors, ...clients.kept.errors], { sinceMs });
    }

    function untilAcks(count: number): Promise<true> {
      return until(
        "writes",
        { deadlineMs: ACKS_MS, everyMs: POLL_EVERY_MS },
        () => clients.ackCount >= count || notYet(`${clients.ackCount} of ${count} are acknowledged`),
      );
    }
  });

  describe("tokens", () => {
    beforeAll(() => story.calm());

    // Spec: TOKEN-1
    it("lets a viewer read the status but refuses its `switch`, and names the token needed", async () => {
      const token = await story.cluster.createToken("viewer", "wallboard");
      expect((await story.console(token).type(["ls"])).status).toBe(0);
      expect(await story.play("viewer-refused", token)).toBe(1);
      const { status, stderr } = await story.cluster.rex(["switch"], { token });
      expect(status).toBe(1);
      expect(stderr).toContain("forbidden");
      expect((await story.cluster.status()).primary).toBe("db1");
    });

    // Spec: TOKEN-2
    it("lets an operator switch, and the events say who it was", async () => {
      const token = await story.cluster.createToken("operator", "night shift");
      const after = await story.lastEvent();
      expect((await story.console(token).type(["switch"])).status).toBe(0);
      const commands = (await story.eventsSince(after)).filter(({ kind }) => kind === "operator-command");
      expect(commands).toHaveLength(1);
      expect(commands[0]?.data).toMatchObject({ command: "switch" });
      expect(commands[0]?.data["by"]).toContain("night shift");
    });
  });
});
