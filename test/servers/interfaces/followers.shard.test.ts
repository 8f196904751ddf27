/** Counts the requests of an open status page, `events --follow` and `watch`, before a real coordinator. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { afterAll, beforeAll, describe, expect, type TestContext, test } from "vitest";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { QUICK_REX } from "../../support/harness/rex.ts";
import { until } from "../../support/harness/until.ts";
import { hasBrowser, launchBrowser, Visitor } from "./browser.ts";

const LONG_MS = 300_000;
const FAILING_MS = 30_000;

let scratch: string;
let coordinator: RealCoordinator;
let client: Client;
let browser: Browser | undefined;

const createDataservice = (name: string) => client.create({ name, members: [{ name: "db1" }], primary: "db1" });

beforeAll(async () => {
  scratch = mkdtempSync(join(tmpdir(), "interrex-followers-"));
  coordinator = await RealCoordinator.start(scratch);
  client = clientFor(coordinator.url, coordinator.adminToken, new AbortController().signal);
  await createDataservice("page");
  if (hasBrowser) browser = await launchBrowser();
}, LONG_MS);

afterAll(async () => {
  await browser?.close();
  await coordinator.end();
  rmSync(scratch, { recursive: true });
});

interface Proxy {
  url: string;
  requests: string[];
  /** Returns the requests that arrive in the next `ms`. */
  listRequests: (ms: number) => Promise<string[]>;
  countOpen: () => number;
  /** A failing proxy cuts its connections, and responds with 503. */
  setFailing: (isFailing: boolean) => void;
}

/** With `isOlder`, it stands for a coordinator whose streams do not bring the status. */
async function startProxy({ onTestFinished }: TestContext, isOlder = false): Promise<Proxy> {
  const requests: string[] = [];
  let [isFailing, open] = [false, 0];
  const server = createServer((asked, response) => {
    const { method, url = "", headers } = asked;
    requests.push(url);
    if (isFailing) return void response.writeHead(503).end();
    const onward = request(
      coordinator.url + (isOlder ? url.replace("status=true&", "") : url),
      { method, headers },
      (answer) => {
        answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
      },
    );
    open += 1;
    onward.on("error", () => response.destroy());
    response.on("close", () => ((open -= 1), onward.destroy()));
    asked.pipe(onward);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => server.close().closeAllConnections());
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    requests,
    listRequests: async (ms) => {
      const { length } = requests;
      await pause(ms);
      return requests.slice(length);
    },
    countOpen: () => open,
    setFailing: (value) => {
      isFailing = value;
      if (value) server.closeAllConnections();
    },
  };
}

const isStream = (url: string): boolean => url.includes("/events/stream");

function untilStreaming({ requests }: Proxy, from = 0): Promise<unknown> {
  return until("a stream is opened", () => requests.slice(from).some(isStream));
}

/** Returns the requests during the first stream, which lasts until there has been no event for a minute. */
async function listIdleRequests(proxy: Proxy): Promise<string[]> {
  await untilStreaming(proxy);
  const from = proxy.requests.findIndex(isStream) + 1;
  await until("the stream is renewed", { deadlineMs: 150_000 }, () => proxy.requests.slice(from).some(isStream));
  return proxy.requests.slice(from);
}

async function setPolicy(service: string, policy: string): Promise<void> {
  const args = [QUICK_REX, "--service", service, "set", "policy", policy];
  const child = spawn(process.execPath, args, { env: buildEnvironment(coordinator.url), stdio: "ignore" });
  expect(await once(child, "exit")).toEqual([0, null]);
}

function buildEnvironment(url: string): NodeJS.ProcessEnv {
  return { REX_URL: url, REX_TOKEN: coordinator.adminToken, HOME: scratch };
}

async function visit(url: string): Promise<Visitor> {
  if (!browser) throw new Error("there is no browser");
  const visitor = await Visitor.open(browser, url);
  await visitor.signIn(coordinator.adminToken);
  return visitor;
}

/** A headless browser never hides a page, so the test sets what the page would read. */
async function setHidden({ page }: Visitor, isHidden: boolean): Promise<void> {
  await page.evaluate(`Object.defineProperty(document, "hidden", { value: ${isHidden}, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"))`);
}

test.skipIf(!hasBrowser)("the overview of a single dataservice updates live", { timeout: LONG_MS }, async (context) => {
  const proxy = await startProxy(context);
  const { page } = await visit(proxy.url);
  await page.getByText("page has not started yet").waitFor();
  await untilStreaming(proxy);
  proxy.setFailing(true);
  await page.getByText("status 503").waitFor();
  expect(await page.getByText("page has not started yet").count()).toBe(0);
  await page.close();
});

describe.concurrent("a client that follows a dataservice", { timeout: LONG_MS }, () => {
  beforeAll(async () => {
    for (const name of ["events", "watch", "older"]) await createDataservice(name);
  });

  test.skipIf(!hasBrowser)(
    "the status page sends few requests when idle, hidden or failing, and resumes afterwards",
    async (context) => {
      const proxy = await startProxy(context);
      const visitor = await visit(`${proxy.url}/#page`);
      const { page } = visitor;
      const idle = await listIdleRequests(proxy);
      // The page asks often at first, and again after the event which says that no member has reported.
      expect(idle.filter((url) => url.endsWith("/page?accepts=true")).length).toBeLessThan(20);
      // What remains is the last incident, whose pauses are still growing.
      expect((await proxy.listRequests(10_000)).length).toBeLessThan(4);
      await setPolicy("page", "manual");
      await page.getByText("manual: no automatic failover").waitFor();

      await setHidden(visitor, true);
      await until("no request is open", () => proxy.countOpen() === 0);
      await pause(500);
      await setPolicy("page", "maintenance");
      expect(await proxy.listRequests(12_000)).toEqual([]);
      await setHidden(visitor, false);
      await page.getByText("maintenance: no automatic failover").waitFor();

      proxy.setFailing(true);
      await page.getByText(/What you see is from \d\d:\d\d:\d\d UTC/).waitFor();
      const early = await proxy.listRequests(10_000);
      await pause(FAILING_MS - 10_000);
      expect((await proxy.listRequests(10_000)).length).toBeLessThan(early.length * 0.7);
      const { length } = proxy.requests;
      proxy.setFailing(false);
      await visitor.untilHeadline("page has not started yet");
      await untilStreaming(proxy, length);
      expect(visitor.troubles).toEqual([]);
    },
  );

  test.skipIf(!hasBrowser)(
    "the overview of several dataservices opens no streams, and sends no requests while hidden",
    async (context) => {
      const proxy = await startProxy(context);
      const visitor = await visit(proxy.url);
      await visitor.page.getByText(/As of \d\d:\d\d:\d\d UTC/).waitFor();
      await setHidden(visitor, true);
      await pause(1_000);
      expect(await proxy.listRequests(12_000)).toEqual([]);
      const { length } = proxy.requests;
      await setHidden(visitor, false);
      await until("each is requested", () => new Set(proxy.requests.slice(length)).size === 4);
      expect(proxy.requests.filter(isStream)).toEqual([]);
      proxy.setFailing(true);
      await visitor.page.getByText("status 503").first().waitFor();
      expect(visitor.troubles).toEqual([]);
    },
  );

  test("`rex watch` whose stream brings no status says that no live status arrives, and still shows changes", async (context) => {
    const proxy = await startProxy(context, true);
    const child = spawn(process.execPath, [QUICK_REX, "--service", "older", "watch"], {
      env: buildEnvironment(proxy.url),
    });
    context.onTestFinished(() => void child.kill("SIGKILL"));
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.on("data", (chunk: Buffer) => (output += chunk.toString()));
    await until("it says so", { deadlineMs: 180_000 }, () => output.includes("No live status arrives"));
    await setPolicy("older", "manual");
    await until("the change is shown", () => output.includes("MANUAL"));
    expect(proxy.requests.length).toBeLessThan(40);
  });

  test.for([
    { service: "events", words: ["events", "--follow"], shows: (policy: string) => `to=${policy}` },
    { service: "watch", words: ["watch"], shows: (policy: string) => policy.toUpperCase() },
  ])(
    "`rex $service` sends few requests when idle or during a coordinator outage, and afterwards shows the changes that it missed",
    async ({ service, words, shows }, context) => {
      const proxy = await startProxy(context);
      const child = spawn(process.execPath, [QUICK_REX, "--service", service, ...words], {
        env: buildEnvironment(proxy.url),
      });
      context.onTestFinished(() => void child.kill("SIGKILL"));
      let output = "";
      child.stdout.on("data", (chunk: Buffer) => (output += chunk.toString()));
      expect((await listIdleRequests(proxy)).length).toBeLessThan(5);
      await setPolicy(service, "manual");
      await until("the change is shown", () => output.includes(shows("manual")));

      proxy.setFailing(true);
      const early = await proxy.listRequests(15_000);
      await pause(FAILING_MS);
      await setPolicy(service, "maintenance");
      expect((await proxy.listRequests(15_000)).length).toBeLessThan(early.length * 0.7);
      const { length } = proxy.requests;
      proxy.setFailing(false);
      await until("the missed change is shown", () => output.includes(shows("maintenance")));
      await untilStreaming(proxy, length);
      child.kill("SIGINT");
      expect(await once(child, "exit")).toEqual([0, null]);
    },
  );
});
