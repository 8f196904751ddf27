/**
 * All stacks of an engine work before, between and after two switches and a failover. Before the second switch, a table
 * gets a column.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { Database } from "../../support/harness/database.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Running } from "./running.ts";
import { openSite } from "./sites.ts";
import { isInstalled, ORDERS_PER_ROUND, type Stack } from "./stacks.ts";

/** A row of the manual's table. */
interface Row {
  stack: Stack;
  usesTls: boolean;
  needsFile?: boolean;
}

/** Of the products, in each round. */
const COLUMNS = [2, 2, 3, 3];

const userOf = ({ stack }: Row): string => `shop_${stack.name.toLowerCase().replaceAll(/\W/g, "_")}`;

/** The server's log survives it, so the failover loses nothing, although the durability is asynchronous. */
async function failOverWhenSaved(cluster: RealCluster, sessions: number): Promise<void> {
  const beganMs = performance.now();
  await until("a snapshot of every session", async () => {
    const forecast = (await cluster.status()).routers.find(({ failover }) => failover)?.failover;
    // An earlier forecast may not know of the latest work yet.
    return (performance.now() - beganMs > 2_000 && forecast?.kept === sessions) || notYet(JSON.stringify(forecast));
  });
  const { primary, epoch } = await cluster.untilSettled();
  await cluster.host(primary ?? "").kill();
  await cluster.untilPrimary({ afterEpoch: epoch });
}

/** Spec: KEEP-1, KEEP-8 */
export function describeStacks(database: Database, rows: Row[]): void {
  const installed = rows.filter(({ stack }) => isInstalled(stack));

  describe.skipIf(installed.length === 0)(`${database.title}, with the drivers' default settings`, () => {
    let stage: Stage;
    const running = new Map<Row, Running>();
    const transcripts: string[] = [];
    /** The primary's, in each round. */
    const ports: number[] = [];

    beforeAll(async () => {
      stage = await Stage.open(() => {}, database);
      const listed = installed.filter(({ needsFile }) => needsFile).map(userOf);
      const site = await openSite(stage, { users: installed.map(userOf), listed });
      for (const row of installed) running.set(row, new Running(row.stack, site, userOf(row)));
      const work = async (): Promise<void> => {
        ports.push(site.cluster.member((await site.cluster.untilSettled()).primary).port);
        await Promise.all([...running.values()].map((each) => each.work()));
      };
      const switchOver = async (): Promise<void> => {
        const { status, stdout, stderr } = await site.cluster.rex(["switch", "--yes"]);
        if (status !== 0) throw new Error(`the switch has failed:\n${stdout}${stderr}`);
        transcripts.push(stdout);
        await site.cluster.untilOnline();
      };
      for (const each of running.values()) await each.start();
      await work();
      await switchOver();
      await work();
      await site.dialect.administer(await site.primary(), "ALTER TABLE products ADD COLUMN price int");
      await switchOver();
      await work();
      await failOverWhenSaved(site.cluster, installed.length);
      await work();
    }, 300_000);

    afterAll(async () => {
      for (const each of running.values()) each.stop();
      const left = await stage.end();
      if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
    });

    for (const row of rows) {
      const { stack, usesTls } = row;
      test.skipIf(!installed.includes(row))(
        `${stack.name} keeps its connection and settings through the switches, without an error`,
        () => {
          const { answers, ...seen } = running.get(row)!;
          expect({ ...seen, answers }).toEqual({
            errors: [],
            connections: 1,
            usesTls,
            answers: ports.map((port, round) => ({
              port,
              isServerEncrypted: true,
              tenant: userOf(row),
              settings: answers[0]?.settings,
              orders: (round + 1) * ORDERS_PER_ROUND,
              columns: stack.heals ? COLUMNS[round] : undefined,
            })),
          });
        },
      );
    }

    test("both switches move all sessions, and cut none", () => {
      const counts = transcripts.map((text) => text.match(/MOVED \d+|SESSIONS CUT.*/g));
      expect(counts).toEqual([[`MOVED ${installed.length}`], [`MOVED ${installed.length}`]]);
    });
  });
}
