/** Common drivers and pools, all at once, through switches and a failover. The environment can ask for more switches and sessions. */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { median } from "../../support/harness/figures.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { hasDrivers } from "../../support/runner/missing-tools.ts";
import { type Application, THINK_MS, WAIT } from "./application.ts";
import { EXAMPLES } from "./clients.ts";
import { openMysqlShop, openPostgresShop, type Shop } from "./shops.ts";

const SWITCHES = countIn("INTERREX_SWITCHES", 2);
const SESSIONS = countIn("INTERREX_SESSIONS", 50);

function countIn(variable: string, otherwise: number): number {
  const text = process.env[variable] ?? String(otherwise);
  if (!/^[1-9]\d*$/.test(text)) throw new Error(`${variable} is '${text}': use a whole number above 0`);
  return Number(text);
}

const progressOf = (applications: Application[]): Promise<number[]> =>
  Promise.all(applications.map((each) => each.progress()));

/** Stops them, and names each of their orders that is not stored exactly as often as it was acknowledged. */
async function wrongOrders(shop: Shop, applications: Application[]): Promise<string[]> {
  await Promise.all(applications.map((each) => each.stop()));
  const stored = (await shop.stored()).filter((item) => applications.some(({ name }) => item.startsWith(`${name}-`)));
  const surplus = new Map<string, number>();
  for (const item of stored) surplus.set(item, (surplus.get(item) ?? 0) + 1);
  for (const item of applications.flatMap(({ orders }) => orders)) surplus.set(item, (surplus.get(item) ?? 0) - 1);
  return [...surplus].filter(([, n]) => n !== 0).map(([item, n]) => `${item} is ${n < 0 ? "lost" : "one too many"}`);
}

/** `pauses` has a row for each switch, and in that the longest wait of each application. */
function figures(applications: Application[], pauses: number[][]): string {
  const lines = applications.map(({ name, orders }, index) => {
    const own = pauses.map((row) => Math.round(row[index] ?? 0));
    return `  ${name}: ${orders.length} orders, median pause ${median(own)} ms of ${own.join(" ")}\n`;
  });
  return lines.join("");
}

test("every example application in the manual is covered by this test file", () => {
  expect([...EXAMPLES.keys()].join(" ")).toBe(
    "schema.sql postgres.url mariadb.url Orders.java orders-pg.mjs orders-mysql2.mjs orders.py pgbouncer.ini",
  );
});

describe.skipIf(!hasDrivers()).each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  let stage: Stage;
  let shop: Shop;

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    shop = await (database === POSTGRES ? openPostgresShop : openMysqlShop)(stage, SESSIONS);
  });

  afterAll(async () => {
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  // Spec: KEEP-1, KEEP-2
  test("no application gets an error in a switch", { timeout: (SWITCHES + 2) * WAIT.deadlineMs }, async () => {
    const { drainMs, transactionWaitMs } = DEFAULT_SETTINGS;
    await shop.cluster.client.changeSettings(DATASERVICE, { drainMs, transactionWaitMs });
    const all = [...shop.examples, ...shop.fragile];
    await progressOf(all);
    const pauses: number[][] = [];
    while (pauses.length < SWITCHES) {
      const transcript = await shop.switchOver();
      expect(transcript).toContain("CONNECTORS MOVED");
      expect(transcript).not.toContain("SESSIONS CUT");
      pauses.push(await progressOf(all));
      expect(new Set(all.flatMap(({ name, errors }) => errors.map((error) => `${name}: ${error}`)))).toEqual(new Set());
    }
    expect(await wrongOrders(shop, shop.fragile)).toEqual([]);
    process.stdout.write(`${database.title}, a crowd of ${SESSIONS} sessions\n${figures(all, pauses)}`);
  });

  test("the manual's example applications continue after a failover, and each of their orders is stored once", async () => {
    const { cluster, examples } = shop;
    expect(await cluster.rex(["set", "durability", "sync", "1", "--yes"])).toMatchObject({ status: 0 });
    const { primary, epoch } = await cluster.untilSettled();
    await progressOf(examples);
    // Idle sessions would survive, so this makes sure that some orders are under way.
    await shop.lockOrders();
    await pause(10 * THINK_MS);
    await cluster.host(primary ?? "").kill();
    await cluster.untilPrimary({ afterEpoch: epoch });
    await progressOf(examples);
    expect(await wrongOrders(shop, examples)).toEqual([]);
    expect(examples.flatMap(({ errors }) => errors).join("\n")).toContain("retrying: ");
  });
});
