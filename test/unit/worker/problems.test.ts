/** Problems that last reach every receiver once, and so does their end. */
import { evictDurableObject, runDurableObjectAlarm } from "cloudflare:test";
import { describe, expect } from "vitest";
import { it } from "./fixtures.ts";
import {
  ask,
  eventsOf,
  isWhole,
  killPrimary,
  pass,
  round,
  roundsUntil,
  send,
  type Service,
  status,
  stub,
} from "./service.ts";
import { alarm, ALPHA, isEmpty, type Made, received, subscribe, until } from "./subscriber.ts";

const ROUTING_KEY = "0123456789abcdef0123456789abcdef";

/** The members that are not silent poll once a second. */
async function run(service: Service, seconds: number, silent: string[] = []): Promise<void> {
  for (let second = 0; second < seconds; second += 1) {
    pass(940);
    await round(service, { silent });
  }
}

/** No request comes: only the alarm wakes the object, which the platform has given up in between. */
async function sleep(seconds: number): Promise<void> {
  const end = Date.now() + seconds * 1_000;
  for (let due = await alarm(); due !== null && due <= end; due = await alarm()) {
    await evictDurableObject(stub());
    pass(Math.max(0, due - Date.now()));
    await runDurableObjectAlarm(stub());
  }
  pass(end - Date.now());
}

async function story(): Promise<string[]> {
  const events = await eventsOf("problem-raised", "problem-resolved");
  return events.map(({ kind, data }) =>
    [kind.slice(8), data["code"], data["member"] ?? "-", data["severity"]].join(" "),
  );
}

/** What a receiver got after its first message. */
async function bodies<T>(webhook: Made): Promise<T[]> {
  await until(isEmpty, webhook);
  return (await received(webhook, 1)).letters.slice(1).map(({ body }) => JSON.parse(body) as T);
}

const chat = async (webhook: Made): Promise<string[]> =>
  (await bodies<{ text: string }>(webhook)).map(({ text }) => text);

/** Each incident is numbered in the order of its first message. */
async function pages(webhook: Made): Promise<string[]> {
  const all = await bodies<{ event_action: string; dedup_key: string }>(webhook);
  const keys = [...new Set(all.map((body) => body.dedup_key))];
  return all.map((body) => `${body.event_action} ${keys.indexOf(body.dedup_key)}`);
}

async function command(body: object): Promise<void> {
  expect((await ask(`${ALPHA}/commands`, { body })).ok).toBe(true);
}

// Spec: PROBLEM-3, PROBLEM-4
describe("when all hosts fall silent", { timeout: 120_000 }, () => {
  it("a critical problem is raised within a minute and resolved when the hosts return, and no member is marked as failed", async ({
    service,
  }) => {
    const [slack, pager] = [await subscribe({ template: "slack" }), await subscribe({ routingKey: ROUTING_KEY })];
    await Promise.all([until(isEmpty, slack), until(isEmpty, pager)]);
    await sleep(60);
    expect(await pages(pager)).toEqual(["trigger 0"]);
    expect(await alarm()).toBeNull();
    expect((await eventsOf("datasource-changed")).filter(({ data }) => data["to"] === "failed")).toEqual([]);

    await run(service, 25);
    expect(await story()).toEqual(["raised no-member-heard - critical", "resolved no-member-heard - critical"]);
    expect(await pages(pager)).toEqual(["trigger 0", "resolve 0"]);
    expect(await chat(slack)).toEqual([
      expect.stringMatching(/^Critical in alpha: No member \(.*\) reports to the coordinator/),
      expect.stringMatching(/^Resolved in alpha: No member \(.*\) reports to the coordinator/),
    ]);
  });

  it("because the coordinator itself hangs, no problem is raised and no failover starts", async ({ service }) => {
    for (let hang = 0; hang < 3; hang += 1) {
      pass(300_000);
      await runDurableObjectAlarm(stub());
      // The promises of the replicas have kept the primary's lease running.
      await service.members.db1.speak((poll, token) => send({ ...poll, leaseRemainingMs: 3_000 }, token));
      await run(service, 3);
    }
    expect(await story()).toEqual([]);
    expect(await status()).toMatchObject({ primary: "db1", epoch: 1, problems: [] });
  });
});

// Spec: PROBLEM-1, PROBLEM-2, PROBLEM-4
describe("a problem", { timeout: 120_000 }, () => {
  it("that is only a warning is raised and resolved once each, across a coordinator restart, and is not sent to PagerDuty", async ({
    service,
  }) => {
    const [slack, pager] = [await subscribe({ template: "slack" }), await subscribe({ routingKey: ROUTING_KEY })];
    await run(service, 36, ["db3"]);
    await until(isEmpty, slack);
    await evictDurableObject(stub());
    await run(service, 36, ["db3"]);
    expect(await story()).toEqual(["raised manager-stopped db3 warning"]);
    await run(service, 10);
    expect(await story()).toEqual(["raised manager-stopped db3 warning", "resolved manager-stopped db3 warning"]);
    expect(await chat(slack)).toEqual([
      expect.stringMatching(/^Warning in alpha: The agent of db3 is not reporting\. Start the agent/),
      "Resolved in alpha: The agent of db3 is not reporting.",
    ]);
    expect(await pages(pager)).toEqual([]);
  });

  it("about a failed former primary is sent to Slack once, however long the recovery takes, followed by one message that it is back", async ({
    service,
  }) => {
    const slack = await subscribe({ template: "slack" });
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    await run(service, 33);
    await command({ command: "datasource-recover", member: "db1" });
    await run(service, 14);
    expect((await story()).filter((line) => line.includes("db1"))).toEqual([
      "raised failed-over-to db1 warning",
      "resolved failed-over-to db1 warning",
    ]);
    expect((await chat(slack)).slice(2)).toEqual([
      expect.stringMatching(/^Warning in alpha: .*`datasource db1 recover`/),
      "db1 is back in alpha.",
    ]);
  });

  // Spec: PROBLEM-5
  it("is listed after a delay, and sent to Slack, when no member could replace the primary", async ({ service }) => {
    const slack = await subscribe({ template: "slack" });
    const codes = async () => (await status()).problems?.map(({ code }) => code);
    for (const member of ["db2", "db3"]) {
      await command({ command: "datasource-shun", member });
      await run(service, 3);
    }
    expect(await codes()).toEqual(["manually-shunned", "manually-shunned"]);
    await run(service, 33);
    expect(await codes()).toEqual(["manually-shunned", "manually-shunned", "no-candidate"]);
    expect(await chat(slack)).toEqual([
      expect.stringMatching(/^Warning in alpha: If db1 fails now, no member takes over/),
    ]);
  });

  it("is not raised by a switch", async ({ service }) => {
    await command({ command: "switch", to: "db2" });
    await roundsUntil(service, () => isWhole(2), { limit: 200 });
    await run(service, 35);
    expect(await story()).toEqual([]);
  });

  it("opens a PagerDuty incident when commits are blocked, and is resolved when commits continue", async ({
    service,
  }) => {
    await command({ command: "set-durability", durability: "sync" });
    await roundsUntil(service, async () => (await status()).operation === null);
    const [slack, pager] = [await subscribe({ template: "slack" }), await subscribe({ routingKey: ROUTING_KEY })];
    await run(service, 22, ["db2", "db3"]);
    await run(service, 10);
    expect(await chat(slack)).toEqual([
      expect.stringMatching(/^Critical in alpha: Each commit waits/),
      expect.stringMatching(/^Resolved in alpha: Each commit waits/),
    ]);
    expect(await pages(pager)).toEqual(["trigger 0", "resolve 0"]);
  });

  it("is raised as critical if the primary's agent falls silent under the policy MAINTENANCE", async ({ service }) => {
    await command({ command: "set-policy", policy: "maintenance" });
    await run(service, 3);
    await run(service, 22, ["db1"]);
    expect(await story()).toEqual(["raised primary-silent db1 critical"]);
  });

  it("raised during an outage joins the PagerDuty incident that the primary's failure opened", async ({ service }) => {
    await command({ command: "set-policy", policy: "manual" });
    await run(service, 3);
    const pager = await subscribe({ routingKey: ROUTING_KEY });
    killPrimary(service);
    await run(service, 20);
    await command({ command: "failover" });
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    expect(await story()).toEqual(["raised not-automatic - critical", "resolved not-automatic - critical"]);
    expect(await pages(pager)).toEqual(["trigger 0", "trigger 0", "resolve 0"]);
  });
});
