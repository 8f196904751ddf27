/** The status page in a real browser, before a real dataservice: through a failover, and with commands given on it. */
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { afterAll, beforeAll, describe, expect, onTestFinished } from "vitest";
import { LONG_TRANSACTION_MS } from "#shared/domain/transactions.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { hasBrowser, launchBrowser, Visitor } from "./browser.ts";
import { rexAt, untilShown } from "../../support/servers/coordinators.ts";
import { test as base } from "../../support/servers/fixtures.ts";

const test = base.extend("cluster", { scope: "file" }, async ({ stage }) => {
  const cluster = await stage.cluster();
  await cluster.untilOnline();
  return cluster;
});

describe.skipIf(!hasBrowser)("the status page", () => {
  let browser: Browser;

  beforeAll(async () => {
    browser = await launchBrowser();
  });

  afterAll(() => browser.close());

  test("shows a failover as it happens, and the commands to run afterwards", async ({ cluster }) => {
    const visitor = await Visitor.open(browser, cluster.coordinator.url);
    const { page } = visitor;
    const token = await cluster.createToken("operator", "anna");
    await visitor.signIn(token);
    await visitor.untilHeadline("Clients can write to db1");

    await cluster.host("db1").kill();
    await visitor.untilHeadline(/Clients can write to db[23]/);
    const last = page.getByRole("region", { name: "The last incident" });
    await last.getByText(/from db1 to db[23]\. No writes for [\d.]+ s,/).waitFor();
    await last.getByRole("link").click();
    await page.getByRole("region", { name: "Incident 1" }).getByText("Nothing was lost").waitFor();
    for (const [name, text] of Object.entries({
      Operations: ": failover",
      Backups: "There is no backup yet",
      Configuration: "Nothing is set",
      Production: "rex set durability default",
      Status: "Lag of the replicas",
    })) {
      await page.getByRole("navigation").getByRole("link", { name }).click();
      await page.getByText(text).waitFor();
    }

    // What is wrong comes with the command that ends it.
    await visitor.order("Recover db1", page.getByRole("region", { name: "What is wrong" }));
    await page.getByRole("region", { name: "What is wrong" }).waitFor({ state: "detached" });

    await visitor.order("Make db1 the primary", page.getByRole("article", { name: "db1" }));
    await visitor.untilHeadline("Clients can write to db1");
    expect(await cluster.status()).toMatchObject({ primary: "db1", epoch: 3 });
    const events = page.getByRole("region", { name: "Events" });
    await events.getByLabel("Topic").selectOption("What operators did");
    await events.getByLabel("Person").selectOption("anna");
    await events.getByText("anna gave the command switch to db1.").waitFor();
    expect(await events.innerText()).not.toMatch(/admin created|command=switch/);
    await events.getByLabel("Internal events and details").check();
    await events.getByText("command=switch").waitFor();
    expect(await events.locator("time").first().innerText()).toMatch(/\d\d:\d\d:\d\d\.\d{3} [\w+-]/);
    expect(await page.getByRole("article", { name: "db1" }).innerText()).toContain(
      `127.0.0.1:${cluster.servers[0]?.port}`,
    );

    expect(visitor.troubles).toEqual([]);
    const { origin } = new URL(cluster.coordinator.url);
    expect(visitor.requests.filter((url) => !url.startsWith(origin) && !url.startsWith("data:"))).toEqual([]);
    expect(visitor.requests.filter((url) => url.includes("rex_"))).toEqual([]);
  });

  test("shows the administrator all dataservices with their health", async ({ cluster }) => {
    await cluster.client.create({ name: "beta", members: [{ name: "b1" }], primary: "b1" });
    const visitor = await Visitor.open(browser, cluster.coordinator.url);
    const { page } = visitor;
    await visitor.signIn(cluster.coordinator.adminToken);
    const overview = page.getByRole("region", { name: "Dataservices" });
    await overview.getByText("3 of 3").waitFor();
    await overview.getByText("beta has not started yet").waitFor();
    expect(await overview.getByRole("link").allInnerTexts()).toEqual(["beta", "alpha"]);
    await overview.getByRole("link", { name: "alpha" }).click();
    await visitor.untilHeadline("Clients can write to db1");
    await page.getByRole("link", { name: "All dataservices" }).click();
    await overview.waitFor();
    expect(visitor.troubles).toEqual([]);
  });

  test("works by the keyboard alone, on a phone's width", async ({ cluster }) => {
    const { page } = await Visitor.open(browser, cluster.coordinator.url, { viewport: { width: 390, height: 844 } });
    await page.keyboard.type(await cluster.createToken("operator"));
    await page.keyboard.press("Enter");
    const move = page.getByRole("button", { name: "Move the primary" });
    await move.waitFor();
    const isFocused = () => move.evaluate((button) => button === button.ownerDocument.activeElement);
    for (let presses = 0; presses < 30 && !(await isFocused()); presses += 1) await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    const dialog = page.getByRole("dialog", { name: "Move the primary?" });
    await dialog.waitFor();
    // A second Enter confirms nothing.
    await page.keyboard.press("Enter");
    await dialog.waitFor({ state: "detached" });
    expect(await isFocused()).toBe(true);
    expect(await cluster.status()).toMatchObject({ operation: null, primary: "db1" });
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(390);
  });

  test("on a phone, offers to recover a dead primary in MAINTENANCE or to mark it as failed, and both choices work", async ({
    cluster,
  }) => {
    const phone = { viewport: { width: 390, height: 664 }, timezoneId: "Asia/Tokyo" };
    const visitor = await Visitor.open(browser, cluster.coordinator.url, phone);
    const { page } = visitor;
    await visitor.signIn(cluster.coordinator.adminToken);
    await page.getByRole("link", { name: "alpha" }).click();
    await visitor.order("maintenance");
    const card = page.getByRole("article", { name: "db1" });
    const killPrimary = async (): Promise<void> => {
      await cluster.host("db1").kill();
      await visitor.untilHeadline("Nobody can write");
      await card.getByText("STOPPED", { exact: true }).waitFor();
    };

    await killPrimary();
    await visitor.order("Recover db1", card);
    await visitor.untilHeadline("Clients can write to db1");
    await cluster.untilOnline();

    await killPrimary();
    await page.getByRole("link", { name: "All dataservices" }).click();
    await page.getByText("2 of 3").waitFor();
    await page.getByRole("link", { name: "alpha" }).click();
    await page.getByText("Not known yet whether writes were lost").waitFor();
    await page.evaluate("scrollTo(0, 0)");
    const box = await page.getByRole("button", { name: "Mark db1 as failed" }).boundingBox();
    expect(box && box.y + box.height).toBeLessThan(phone.viewport.height);
    expect(await page.getByRole("button", { name: "Fail over" }).count()).toBe(0);
    expect(await page.locator("main").innerText()).not.toContain("+09:00");
    await visitor.order("Mark db1 as failed");
    await visitor.order("Fail over");
    await visitor.untilHeadline(/Clients can write to db[23]/);

    for (const name of ["Incidents", "Operations", "Configuration", "Production"]) {
      await page.getByRole("navigation").getByRole("link", { name }).click();
      await page.locator("nav [aria-current=page]").getByText(name).waitFor();
      await page.locator("td").first().waitFor();
      const cutOff = "[...document.querySelectorAll('.panel')].filter((it) => it.scrollWidth > it.clientWidth).length";
      expect([name, await page.evaluate(cutOff)]).toEqual([name, 0]);
    }
    expect(visitor.troubles).toEqual([]);
    await page.close();
    for (const words of ["recover", "set policy automatic"])
      expect(await cluster.rex(words.split(" "))).toMatchObject({ status: 0 });
    await cluster.untilOnline();
    expect(await cluster.rex(["switch", "to", "db1"])).toMatchObject({ status: 0 });
  });

  test("names the session that a switch waits for, as `ls` does, and cancels the switch", async ({ cluster }) => {
    await cluster.untilOnline();
    const job = POSTGRES.open(cluster.connectorPort);
    onTestFinished(() => job.cut("the test is over"));
    const { client } = job;
    await client.connect();
    const { rows } = await client.query("select pg_backend_pid() as id");
    const session = `session ${Number(rows[0]?.["id"])} (user=`;
    await client.query("begin");
    await client.query("create table job (n int)");
    const begunMs = performance.now();
    await cluster.client.changeSettings("alpha", { transactionWaitMs: 120_000 });
    const visitor = await Visitor.open(browser, cluster.coordinator.url);
    const { page } = visitor;
    await visitor.signIn(await cluster.createToken("operator"));
    await pause(Math.max(0, begunMs + LONG_TRANSACTION_MS - performance.now()));

    const switched = cluster.rex(["switch"]);
    const underWay = page.getByRole("region", { name: "Under way" });
    await underWay.getByText(session).waitFor();
    const { stdout, stderr } = await cluster.rex(["ls"]);
    expect(stderr).toContain("(switch) waits for open transactions on db1");
    expect(stderr).toContain(session);
    expect(stdout).not.toContain("UNDER WAY");

    await underWay.getByRole("button", { name: "Cancel operation" }).click();
    await page.getByRole("dialog").locator("button.main").click();
    await page.getByText("It was cancelled.").waitFor();
    expect((await switched).status).toBe(1);
    await client.query("commit");
    await underWay.waitFor({ state: "detached" });
    expect(await cluster.status()).toMatchObject({ primary: "db1" });
    expect(visitor.troubles).toEqual([]);
  });

  test("gives a viewer read access, and forgets a token that was revoked", async ({ cluster }) => {
    const visitor = await Visitor.open(browser, cluster.coordinator.url);
    await visitor.signIn("no-token-of-ours");
    await visitor.page.getByText(/does not know that token/).waitFor();
    await visitor.signIn(await cluster.createToken("viewer"));
    await visitor.untilHeadline("Clients can write to");
    await visitor.page.getByLabel("Internal events and details").check();
    await visitor.page.getByRole("button", { name: "Show more" }).waitFor();
    const buttons = await visitor.page.getByRole("button").allInnerTexts();
    expect(buttons).toEqual(["Sign out", "Hour", "Day", "Week", "Show more"]);

    const tokens = await cluster.client.tokens("alpha");
    await cluster.client.revokeToken("alpha", tokens.find(({ kind }) => kind === "viewer")?.id ?? "");
    await visitor.page.getByText(/was revoked/).waitFor();
    expect(await visitor.page.evaluate("sessionStorage.length")).toBe(0);
  });

  test("links to the standby coordinator when the active one is lost, and still does when the lost one returns as a standby", async ({
    cluster,
  }) => {
    const { coordinator: first } = cluster;
    const token = await cluster.createToken("operator");
    const file = join(cluster.directory, "backup.json");
    expect(await rexAt(first, "coordinator", "backup", file)).toMatchObject({ status: 0 });
    const second = await first.beside(join(cluster.directory, "second"), "--standby", file);
    onTestFinished(() => second.end());
    await second.start();
    await untilShown(
      first,
      "the standby is known",
      ({ coordinator: { standby } }) => standby?.state === "online" && standby.unknownTo.length === 0,
    );
    const visitor = await Visitor.open(browser, first.url);
    const { page } = visitor;
    await visitor.signIn(token);
    await page.getByRole("button", { name: "Move the primary" }).waitFor();
    const link = page.getByRole("link", { name: second.url });
    const commands = page.locator(".buttons button, .commands button");
    expect(await link.count()).toBe(0);

    await first.kill();
    await link.waitFor();
    expect(await commands.count()).toBe(0);
    await untilShown(second, "the standby decides", ({ coordinator }) => coordinator.state === "online");

    await first.start();
    await visitor.untilHeadline("This is the standby coordinator");
    expect(await commands.count()).toBe(0);
    await link.click();
    await page.waitForURL(`${second.url}/#alpha`);
    await visitor.signIn(token);
    await page.getByRole("button", { name: "Move the primary" }).waitFor();
  });
});
