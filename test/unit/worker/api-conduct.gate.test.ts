/** How the API treats its clients: pages, repeated requests, too many of them, and methods that an address does not know. */
import { runInDurableObject } from "cloudflare:test";
import { env } from "cloudflare:workers";
import { describe, expect, vi } from "vitest";
import { zDeliveries, zEvents, zOperations, type TokenCreated } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import {
  ADMIN,
  ask,
  CREATE,
  createService,
  eventsOf,
  foundedService,
  pass,
  refusedWith,
  send,
  stored,
  stub,
} from "./service.ts";
import { ALPHA, causeEvent, subscribe, until, WEBHOOKS } from "./subscriber.ts";

/** Every number of a list, read page by page, and how many pages that took. */
async function allOf(
  path: string,
  read: (answer: unknown) => [number[], number | null | undefined],
): Promise<{ numbers: number[]; pages: number }> {
  const numbers: number[] = [];
  let cursor = "";
  for (let pages = 1; ; pages += 1) {
    const [page, next] = read(await (await ask(`${path}${cursor}`)).json());
    numbers.push(...page);
    if (next === null) return { numbers, pages };
    cursor = `&cursor=${next}`;
  }
}

describe("a paginated list", () => {
  it("of operations or events returns every item", async () => {
    await foundedService();
    for (const policy of ["manual", "automatic", "manual", "automatic"]) {
      await ask(`${ALPHA}/policy`, { method: "PUT", body: { policy } });
    }
    const operations = (limit: number) =>
      allOf(`${ALPHA}/operations?limit=${limit}`, (answer) => {
        const { operations: page, next } = zOperations.parse(answer);
        return [page.map(({ op }) => op), next];
      });
    const whole = await operations(100);
    expect(whole.pages).toBe(1);
    expect(whole.numbers.length).toBeGreaterThan(4);
    expect(whole.numbers).toEqual(whole.numbers.toSorted((a, b) => b - a));
    const count = whole.numbers.length;
    expect(await operations(2)).toEqual({ numbers: whole.numbers, pages: Math.ceil(count / 2) });
    expect(await operations(count)).toEqual(whole);

    const events = await allOf(`${ALPHA}/events?limit=7`, (answer) => {
      const { events: page, next } = zEvents.parse(answer);
      return [page.map(({ id }) => id), next];
    });
    const { last } = zEvents.parse(await (await ask(`${ALPHA}/events`)).json());
    expect(events.numbers).toEqual(Array.from({ length: last }, (_, index) => index + 1));
    await refusedWith(await ask(`${ALPHA}/operations?limit=101`), "invalid-request");
    await refusedWith(await ask(`${ALPHA}/events?cursor=-1`), "invalid-request");
  });

  it("of webhook deliveries that failed for good returns every delivery, newest first, across its pages", async () => {
    await createService();
    const webhook = await subscribe({ answers: [500], events: ["token-created"] });
    await causeEvent("one");
    await until(({ pending }) => pending[0]?.tries === 1, webhook);
    for (const label of ["two", "three", "four", "five"]) await causeEvent(label);
    await runInDurableObject(stub(), (_, { storage }) => storage.sql.exec("UPDATE deliveries SET state = 'dead'"));
    const path = `${WEBHOOKS}/${webhook.id}/deliveries`;
    const { numbers, pages } = await allOf(`${path}?state=dead&limit=2`, (answer) => {
      const { dead, pending, next } = zDeliveries.parse(answer);
      expect(pending).toEqual([]);
      return [dead.map(({ n }) => n), next];
    });
    expect(pages).toBe(3);
    expect(numbers).toEqual([5, 4, 3, 2, 1]);
  });
});

describe("the HTTP header Idempotency-Key", () => {
  const headers = { "Idempotency-Key": "7e57-1" };
  const viewer = { kind: "viewer", label: "once" };

  it("makes a repeated request take effect once, and return the same response", async () => {
    await createService();
    const make = (body: object): Promise<Response> => ask(`${ALPHA}/tokens`, { body, headers });
    const [first, again] = [await make(viewer), await make(viewer)];
    const made = await first.json<TokenCreated>();
    expect([again.status, await again.json()]).toEqual([201, made]);
    expect(await eventsOf("token-created")).toHaveLength(1);
    expect((await ask(ALPHA, { token: made.token })).status).toBe(200);
    // What is kept shows nobody the token.
    expect(JSON.stringify(await stored())).not.toContain(made.token);
    const kept = await runInDurableObject(stub(), (_, { storage }) =>
      storage.sql.exec<{ answer: string }>("SELECT answer FROM answered_requests").toArray(),
    );
    expect(kept).toHaveLength(1);
    expect(atob(kept[0]!.answer)).not.toContain(made.id);

    await refusedWith(await make({ ...viewer, label: "another" }), "idempotency-key-reused");
    pass(86_400_000);
    expect((await make({ ...viewer, label: "another" })).status).toBe(201);
  });

  it("is scoped to the token that sent it", async () => {
    await createService();
    const { token } = await (await ask(`${ALPHA}/tokens`, { body: { kind: "operator" } })).json<TokenCreated>();
    const make = async (as?: string): Promise<string> => {
      const response = await ask(`${ALPHA}/tokens`, {
        body: viewer,
        headers,
        ...(as === undefined ? {} : { token: as }),
      });
      return (await response.json<TokenCreated>()).id;
    };
    expect(await make(token)).not.toBe(await make());
  });

  it("returns the original response when the creation of a dataservice is repeated", async () => {
    const create = async (): Promise<unknown> => (await ask("/v1/dataservices", { body: CREATE, headers })).json();
    expect(await create()).toEqual(await create());
    await refusedWith(await ask("/v1/dataservices", { body: CREATE }), "dataservice-exists");
  });

  it("does not make a request fail if the coordinator cannot store the response for later retries", async () => {
    await createService();
    await runInDurableObject(stub(), (_, { storage }) =>
      storage.sql.exec(
        "CREATE TRIGGER full BEFORE INSERT ON answered_requests BEGIN SELECT RAISE(ABORT, 'disk is full'); END",
      ),
    );
    const logged = vi.spyOn(console, "error").mockImplementation(() => {});
    const response = await ask(`${ALPHA}/tokens`, { body: viewer, headers });
    expect(response.status).toBe(201);
    const { token } = await response.json<TokenCreated>();
    expect((await ask(ALPHA, { token })).status).toBe(200);
    expect(logged.mock.calls.join()).toContain("disk is full");
    logged.mockRestore();
  });

  it("does not store a refusal, so that the same request may succeed later", async () => {
    await createService();
    const body = { command: "failover" };
    await refusedWith(await ask(`${ALPHA}/commands`, { body, headers }), "not-founded");
    expect(
      await runInDurableObject(stub(), (_, { storage }) => [...storage.sql.exec("SELECT * FROM answered_requests")]),
    ).toEqual([]);
    const detail = await refusedWith(
      await ask(`${ALPHA}/commands`, { body, headers: { "Idempotency-Key": "two words" } }),
      "invalid-request",
    );
    expect(detail).toContain("idempotency-key");
  });
});

// Spec: TOKEN-4
it("a viewer token that sends requests without a pause is rate-limited, and an agent token never is", async ({
  service,
}) => {
  const made = async (kind: string): Promise<string> =>
    (await (await ask(`${ALPHA}/tokens`, { body: { kind } })).json<TokenCreated>()).token;
  const [viewer, other] = [await made("viewer"), await made("viewer")];
  let answer = await ask(ALPHA, { token: viewer });
  let asked = 1;
  for (; answer.ok && asked < 1_000; asked += 1) answer = await ask(`${ALPHA}/settings`, { token: viewer });
  expect(asked).toBe(501);
  expect(answer.headers.get("Retry-After")).toBe("1");
  await refusedWith(answer, "too-many-requests");
  expect((await ask(ALPHA, { token: other })).status).toBe(200);
  for (let count = 0; count < 600; count += 1) {
    const response = await service.members.db1.speak(send);
    if (!response.ok) throw new Error(await response.text());
  }
  pass(1_000);
  expect((await ask(ALPHA, { token: viewer })).status).toBe(200);
});

it("a dataservice is created with the requested location hint", async () => {
  const reached = vi.spyOn(Object.getPrototypeOf(env.COORDINATOR) as typeof env.COORDINATOR, "getByName");
  const worker = (await import("../../../worker/index.ts")).default;
  const create = (body: object): Promise<Response> | Response =>
    worker.fetch(
      new Request("http://coordinator/v1/dataservices", {
        method: "POST",
        headers: { Authorization: `Bearer ${ADMIN}`, "Content-Type": "application/json" },
        body: JSON.stringify(body),
      }),
      env,
    );
  expect((await create({ ...CREATE, location: "weur" })).status).toBe(201);
  expect(reached).toHaveBeenCalledWith("alpha", { locationHint: "weur", retry: { maxRetries: 0 } });
  reached.mockRestore();
  expect(await refusedWith(await create({ ...CREATE, location: "mars" }), "invalid-request")).toContain('"weur"');
});

it.each([
  ["Exceeded the account's spending cap for Durable Objects", "reached a spending limit"],
  ["Exceeded allowed volume of requests in Durable Objects free tier.", "free plan's allowance"],
])("the API explains Cloudflare's error '%s'", async (message, explanation) => {
  const reached = vi.spyOn(Object.getPrototypeOf(env.COORDINATOR) as typeof env.COORDINATOR, "getByName");
  reached.mockImplementation(() => {
    throw new Error(message);
  });
  const worker = (await import("../../../worker/index.ts")).default;
  const headers = { Authorization: `Bearer ${ADMIN}` };
  const answer = await worker.fetch(new Request("http://coordinator/v1/dataservices/alpha", { headers }), env);
  reached.mockRestore();
  expect(await refusedWith(answer, "coordinator-unavailable")).toContain(explanation);
});

it("a wrong HTTP method gets 405 with the allowed methods", async () => {
  await createService();
  const response = await ask(`${ALPHA}/commands`);
  expect(response.headers.get("Allow")).toBe("POST");
  expect(await refusedWith(response, "method-not-allowed")).toContain("use POST");
  const both = await ask(ALPHA, { method: "PATCH" });
  expect([both.status, both.headers.get("Allow")]).toEqual([405, "GET, HEAD, DELETE"]);
  await refusedWith(await ask("/nowhere", { method: "PATCH", token: null }), "not-found");
});
