import { evictDurableObject, runDurableObjectAlarm } from "cloudflare:test";
import { expect } from "vitest";
import { it } from "./fixtures.ts";
import { createService, eventsOf, pass, stub } from "./service.ts";
import { alarm, causeEvent, deliveries, isTried, received, setTries, subscribe, until } from "./subscriber.ts";

// Spec: HOOK-2
it("waking the coordinator only to retry a webhook does not queue a `coordinator-started` message each time", async () => {
  await createService();
  const webhook = await subscribe({ answers: [500] });
  // No agent polls: between two tries the platform gives the object up, and the alarm starts it again.
  for (let tries = 1; tries <= 4; tries += 1) {
    await received(webhook, tries);
    await evictDurableObject(stub());
    pass(60_000);
    await runDurableObjectAlarm(stub());
  }
  // The first request since the webhook was created: it gets the start that answers this one.
  const { pending } = await deliveries(webhook);
  expect(pending.map(({ type }) => type)).toEqual(["webhook-created", "problem-raised", "coordinator-started"]);
  expect(pending[0]!.tries).toBeGreaterThanOrEqual(4);
  expect(await eventsOf("coordinator-started")).toHaveLength(2);
});

// Spec: HOOK-2
it("the Durable Object sets its alarm to a webhook's next retry, and not earlier, even if that is about an hour away", async () => {
  await createService();
  const webhook = await subscribe({ answers: [500], events: ["token-created"] });
  await causeEvent("one");
  await until(isTried(1), webhook);
  await setTries(webhook, 20);
  pass(2_400);
  await runDurableObjectAlarm(stub());
  const [waiting] = (await until(isTried(21), webhook)).pending;
  expect(waiting!.nextTryWallMs! - Date.now()).toBeGreaterThan(2_000_000);
  expect(await alarm()).toBe(waiting!.nextTryWallMs);
  // Whatever else wakes it leaves the alarm there.
  pass(1_000);
  await runDurableObjectAlarm(stub());
  expect(await alarm()).toBe(waiting!.nextTryWallMs);
});
