/** What receivers say of themselves, and those that understand messages of their own only. */
import { runDurableObjectAlarm } from "cloudflare:test";
import { describe, expect, test } from "vitest";
import { zWebhook, zWebhooks } from "#shared/protocol/api.ts";
import { retryAfterMs } from "../../../worker/webhooks/delivery.ts";
import { buildNotification, type Outage } from "../../../worker/webhooks/notifications.ts";
import { ORDERED_TRIES } from "../../../worker/webhooks/outbox.ts";
import { composeDelivery, inferTemplate } from "../../../worker/webhooks/templates.ts";
import type { StoredWebhook } from "../../../worker/webhooks/webhook-table.ts";
import { it } from "./fixtures.ts";
import {
  ask,
  createService,
  eventsOf,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  rest,
  roundsUntil,
  stub,
  send,
} from "./service.ts";
import {
  causeEvent,
  deliveries,
  isEmpty,
  isTried,
  labelled,
  received,
  setAnswers,
  setTries,
  subscribe,
  until,
  WEBHOOKS,
  type Made,
} from "./subscriber.ts";

const bodies = async (webhook: Made, count: number): Promise<Record<string, unknown>[]> =>
  (await received(webhook, count)).letters.map(({ body }) => JSON.parse(body) as Record<string, unknown>);

// Spec: HOOK-5
it("a heartbeat webhook is called in each minute in which members poll, even if the last call failed", async ({
  service,
}) => {
  const advice = async () => (await ask("/v1/dataservices/alpha/production")).text();
  expect(await advice()).toContain("--template heartbeat");
  const webhook = await subscribe({ template: "heartbeat", answers: [{ status: 503, retryAfter: "3600" }, 204] });
  await until(isTried(1), webhook);
  expect(await advice()).toContain("was NOT accepted");
  await causeEvent("one");
  await rest(service, 61);
  await until(isEmpty, webhook);
  expect(await advice()).toMatch(/no-webhook.*was accepted/);
  pass(120_000);
  await runDurableObjectAlarm(stub());
  await until(isEmpty, webhook);
  const beat = { type: "heartbeat", dataservice: "alpha" };
  expect(await bodies(webhook, 2)).toEqual([beat, beat]);
});

it("a heartbeat webhook's call is added to the stored deliveries only if its outcome differs from that of the previous call", async ({
  service,
}) => {
  const webhook = await subscribe({ template: "heartbeat", answers: [204, 204, 503, 503, 204, 410] });
  await until(isEmpty, webhook);
  const beat = async (count: number): Promise<void> => {
    pass(60_000);
    await service.members.db1.speak(send);
    await received(webhook, count);
  };
  await beat(2);
  await beat(3);
  const failed = await until(({ dead }) => dead.length > 0, webhook);
  expect(failed).toMatchObject({ pending: [], delivered: [{}], dead: [{ lastError: "answered 503" }] });
  expect(await (await ask("/v1/dataservices/alpha/production")).text()).toContain("was NOT accepted");
  await beat(4);
  expect(await until(isEmpty, webhook)).toEqual(failed);
  await beat(5);
  expect((await until(({ dead }) => dead.length === 0, webhook)).delivered).toHaveLength(2);
  await beat(6);
  await until(({ dead }) => dead.length > 0, webhook);
  expect(await eventsOf("webhook-disabled")).toHaveLength(1);
});

test.each(["slack", "teams"] as const)(
  "a message to %s does not contain the escape sequences from a tool's error output",
  (template) => {
    const webhook = { id: "1", template, events: null, routingKey: null, outage: null } as StoredWebhook;
    const detail = "pgbackrest: \u001B[1;31mERROR\u001B[0m [082]\u0007: no archive";
    const event = {
      kind: "problem-raised",
      code: "x",
      member: null,
      cause: "x",
      severity: "warning",
      detail,
      remedy: "",
    };
    const { body } = composeDelivery(webhook, { id: 1, event, dataservice: "alpha", wallMs: 0 });
    expect(body).toContain("Warning in alpha: pgbackrest: ERROR [082] : no archive.");
  },
);

it("Teams gets its messages as an Adaptive Card", async () => {
  await createService();
  const inlines = [{ text: "Interrex reports failures and switches of alpha here." }];
  expect(await bodies(await subscribe({ template: "teams" }), 1)).toMatchObject([
    { type: "message", attachments: [{ content: { type: "AdaptiveCard", body: [{ inlines }] } }] },
  ]);
});

// Spec: HOOK-4
describe("a webhook receiver that answers", () => {
  it("410 disables its webhook: it gets nothing more until an operator enables it", async () => {
    await createService();
    const gone = await subscribe({ answers: [410], events: ["token-created"] });
    const other = await subscribe({ events: ["webhook-disabled"] });
    await causeEvent("one");
    const { dead } = await until(({ dead: letters }) => letters.length === 1, gone);
    expect(dead).toMatchObject([{ tries: 1, lastError: "answered 410" }]);
    await causeEvent("two");
    expect((await received(gone, 1)).letters).toHaveLength(1);
    expect((await deliveries(gone)).pending).toEqual([]);
    const [disabled] = await eventsOf("webhook-disabled");
    expect(disabled!.data).toEqual({ webhook: gone.id, origin: new URL(gone.url).origin, why: "answered 410" });
    expect(await bodies(other, 1)).toMatchObject([{ type: "webhook-disabled", data: disabled!.data }]);
    const { webhooks } = zWebhooks.parse(await (await ask(WEBHOOKS)).json());
    const disabledIds = webhooks.filter(({ disabledWallMs }) => disabledWallMs !== null).map(({ id }) => id);
    expect(disabledIds).toEqual([gone.id]);

    const post = (path: string): Promise<Response> => ask(`${WEBHOOKS}/${gone.id}/${path}`, { method: "POST" });
    expect(await refusedWith(await post("retry"), "wrong-state")).toContain("enable it first");
    await refusedWith(await post(`deliveries/${dead[0]!.n}/retry`), "wrong-state");
    await setAnswers(gone.box, 204);
    expect(zWebhook.parse(await (await post("enable")).json())).toMatchObject({ id: gone.id, disabledWallMs: null });
    await refusedWith(await post("enable"), "wrong-state");
    await causeEvent("three");
    expect(await (await post("retry")).json()).toEqual({ retried: 1 });
    await until(isEmpty, gone);
    expect(labelled((await received(gone, 3)).letters, gone)).toEqual(["one", "three", "one"]);
  });

  it("with Retry-After is not tried again for that long", async () => {
    await createService();
    const webhook = await subscribe({ answers: [{ status: 503, retryAfter: "600" }, 204], events: ["token-created"] });
    await causeEvent("one");
    const [waiting] = (await until(isTried(1), webhook)).pending;
    expect(waiting!.nextTryWallMs! - Date.now()).toBe(600_000);
  });

  test.each([
    [null, 0],
    ["120", 120_000],
    ["Fri, 02 Jan 2026 00:01:00 GMT", 60_000],
    ["Thu, 01 Jan 2026 00:00:00 GMT", 0],
    ["9999999999", 86_400_000],
    ["soon", 0],
  ])("Retry-After: %s is parsed as %i ms", (header, ms) => {
    expect(retryAfterMs(header, Date.UTC(2026, 0, 2))).toBe(ms);
  });
});

// Spec: HOOK-1
it("a webhook message that has failed for an hour lets newer ones pass, and is delivered when its receiver is back", async () => {
  await createService();
  const webhook = await subscribe({ answers: [500, 500, 500, 204], events: ["token-created"] });
  await causeEvent("one");
  await until(isTried(1), webhook);
  await causeEvent("two");
  await setTries(webhook, ORDERED_TRIES - 1);
  pass(2_400);
  await runDurableObjectAlarm(stub());
  await until(({ pending }) => pending[1]?.tries === 1, webhook);
  pass(2_400);
  await runDurableObjectAlarm(stub());
  await until(isEmpty, webhook);
  expect((await received(webhook, 5)).letters.map(({ body }) => /one|two/.exec(body)?.[0])).toEqual([
    "one",
    "one",
    "two",
    "two",
    "one",
  ]);
});

describe("Slack", () => {
  it("gets readable messages about a failover", async ({ service }) => {
    const webhook = await subscribe({ template: "slack" });
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    await until(isEmpty, webhook);
    expect(await bodies(webhook, 3)).toEqual([
      { text: "Interrex reports failures and switches of alpha here." },
      { text: "db1, the primary of alpha, has failed: its server has stopped." },
      {
        text: expect.stringMatching(
          /^alpha accepts writes again: db2 is the primary\. No writes for 0\.1 s\. Nothing was lost/,
        ),
      },
    ]);
  });
});

describe("PagerDuty", () => {
  // Spec: HOOK-1
  it("is sent an outage even after it has rejected the previous message", async ({ service }) => {
    const webhook = await subscribe({ answers: [400, 202], routingKey: "0123456789abcdef0123456789abcdef" });
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    const { dead, delivered } = await until(isEmpty, webhook);
    expect(dead).toMatchObject([{ type: "webhook-created", tries: 1, lastError: "answered 400" }]);
    expect(delivered.map(({ type }) => type)).toEqual(["primary-opened", "datasource-changed"]);
  });

  it("gets one incident per outage, which is resolved when the outage ends", async ({ service }) => {
    const webhook = await subscribe({ routingKey: "0123456789abcdef0123456789abcdef" });
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    await until(isEmpty, webhook);
    const [first, trigger, resolve, ...more] = await bodies(webhook, 3);
    expect(more).toEqual([]);
    // The first one ends an incident that never was: it only shows whether PagerDuty accepts messages.
    expect(first).toMatchObject({ routing_key: trigger!["routing_key"], event_action: "resolve" });
    expect(first!["dedup_key"]).not.toBe(trigger!["dedup_key"]);
    expect(trigger).toMatchObject({
      routing_key: "0123456789abcdef0123456789abcdef",
      event_action: "trigger",
      dedup_key: expect.stringMatching(/^interrex\/alpha\/outage\/\d+$/),
      payload: {
        summary: "db1, the primary of alpha, has failed: its server has stopped.",
        source: "alpha",
        severity: "critical",
      },
    });
    expect(resolve).toEqual({
      routing_key: trigger!["routing_key"],
      event_action: "resolve",
      dedup_key: trigger!["dedup_key"],
    });
  });

  it("webhooks are refused without a valid routing key, which the error never quotes, and so are options of another template", async () => {
    await createService();
    const url = "http://127.0.0.1:9/";
    const refusal = async (spec: object): Promise<string> =>
      refusedWith(await ask(WEBHOOKS, { body: { url, ...spec } }), "invalid-request");
    expect(await refusal({ template: "pagerduty" })).toContain("routingKey: it is missing");
    expect(await refusal({ routingKey: "not a key" })).not.toContain("not a key");
    expect(await refusal({ template: "slack", routingKey: "0123456789abcdef" })).toContain("leave it out");
    expect(await refusal({ template: "slack", events: ["founded"] })).toContain("leave them out");
  });
});

test("a webhook's message format (Slack, PagerDuty or standard) is inferred from its URL and routing key", () => {
  expect(inferTemplate({ url: "https://hooks.slack.com/services/T/B/X" })).toBe("slack");
  expect(inferTemplate({ url: "https://events.eu.pagerduty.com/v2/enqueue" })).toBe("pagerduty");
  expect(inferTemplate({ url: "https://pager.example.com/", routingKey: "key" })).toBe("pagerduty");
  expect(inferTemplate({ url: "https://hooks.slack.com/triggers/T/1/x" })).toBe("standard");
  expect(inferTemplate({ url: "https://example.com/hooks.slack.com" })).toBe("standard");
  expect(inferTemplate({ url: "https://chat.example.com/hooks/1", template: "slack" })).toBe("slack");
});

describe("an outage", () => {
  const story = (...events: { kind: string }[]): (string | null)[] => {
    let outage: Outage | null = null;
    return events.map((event, id) => {
      const [news, next] = buildNotification({ id, event, dataservice: "alpha" }, outage);
      outage = next;
      return news && `${news.incident?.key.replace("outage/", "") ?? "-"} ${news.text}`;
    });
  };
  const changed = (reason: string, change: object = {}) => ({
    kind: "datasource-changed",
    member: "db1",
    role: "primary",
    from: "online",
    to: "failed",
    reason: { kind: reason },
    ...change,
  });
  const aborted = { kind: "failover-aborted", op: 1, deposed: "db1", code: "no-candidate", members: [] };
  const again = { ...aborted, op: 2 };

  test("is announced as one incident across all its failover attempts, with no repeated message", () => {
    const opened = { kind: "primary-opened", member: "db3" };
    const problem = { code: "no-candidate", member: null, severity: "critical", detail: "", cause: "outage" };
    const [raised, resolved] = [
      { kind: "problem-raised", ...problem },
      { kind: "problem-resolved", ...problem },
    ];
    expect(story(opened, changed("manager-stopped"), aborted, again, raised, opened, resolved, opened)).toEqual([
      null,
      "1 db1, the primary of alpha, has failed: its agent is silent.",
      "1 alpha accepts no writes: no member could take over from db1 (no-candidate).",
      null,
      null,
      "1 alpha accepts writes again: db3 is the primary.",
      null,
      null,
    ]);
  });

  test("is not announced if an operator has taken the primary out of service, or another member has replaced it", () => {
    expect(
      story(
        changed("manually-shunned", { to: "shunned" }),
        changed("failed-over-to", { to: "shunned" }),
        changed("none", { to: "offline" }),
      ),
    ).toEqual([null, null, null]);
  });
});
