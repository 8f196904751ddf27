/** Copies of a dataservice. One object plays both coordinators, one after the other. */
import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from "cloudflare:test";
import { env } from "cloudflare:workers";
import { describe, expect, vi } from "vitest";
import { type TokenCreated, UNCONFIRMED_HEADER } from "#shared/protocol/api.ts";
import { type Copy, DECIDING_HEADER, MAX_COPY_BYTES, zCopy, zSide } from "#shared/protocol/copies.ts";
import { parseCopy } from "../../../worker/object/copy-stream.ts";
import worker from "../../../worker/index.ts";
import { it } from "./fixtures.ts";
import {
  ADMIN,
  ask,
  eventsOf,
  foundedService,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  rest,
  roundsUntil,
  send,
  type Service,
  status,
  stored,
  stub,
} from "./service.ts";
import {
  ALPHA,
  alarm,
  causeEvent,
  isEmpty,
  isTried,
  type Made,
  received,
  setAnswers,
  subscribe,
  until,
  verified,
} from "./subscriber.ts";

const COPY = "/v1/copies/alpha";
const PAIR = {
  id: 1,
  own: { url: "https://mon1", ca: null },
  other: { url: "https://mon2", ca: null },
  isEnded: false,
};

const give = async (query = "") => zCopy.parse(await (await ask(COPY + query)).json());
const take = (body: Copy, to = "follow") => ask(`${COPY}?to=${to}`, { method: "PUT", body });
const pair = (other: object | null = null) => ask(`${COPY}/pair`, { method: "PUT", body: { pair: PAIR, other } });
const forget = () => ask(`${ALPHA}?confirm=alpha&force=true`, { method: "DELETE" });

async function copied() {
  const { meta: _meta, migrations: _migrations, state: _state, ...tables } = await stored();
  return tables;
}

const createViewer = () => ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } });
const readSide = async () => zSide.parse(await (await ask(`${COPY}/pair`)).json());
const codes = async () => (await status()).problems?.map(({ code }) => code);

// Spec: STANDBY-6
describe("a change at a coordinator with a standby", () => {
  async function pairWithCurrentStandby(): Promise<Copy> {
    await foundedService();
    await pair();
    await pair({ ...(await readSide()), role: "superseded" });
    expect(await codes()).not.toContain("standby-missing");
    return give();
  }

  it("is answered when the standby has copied it", async () => {
    const whole = await pairWithCurrentStandby();
    const answer = createViewer();
    const { cursor } = await give(`?since=${whole.cursor}&waitMs=20000`);
    await give(`?since=${cursor}`);
    expect((await answer).headers.get(UNCONFIRMED_HEADER)).toBeNull();
  });

  it("that the standby does not copy is in force, but unconfirmed, and a problem", async () => {
    await pairWithCurrentStandby();
    const answer = await createViewer();
    expect([answer.status, answer.headers.get(UNCONFIRMED_HEADER)]).toEqual([201, "the standby"]);
    expect(await codes()).toContain("standby-missing");
  });

  it("that a takeover lacked is repeated if it is a revocation, and otherwise logged once", async () => {
    const service = await foundedService();
    const { id, token } = await (await createViewer()).json<TokenCreated>();
    await pair();
    const outdated = await give();
    await ask(`${ALPHA}/tokens/${id}`, { method: "DELETE" });
    await subscribe();
    await pair({ ...(await readSide()), number: 99 });
    const former = await readSide();
    pass(1_000);

    await forget();
    await take(outdated, "restore");
    await roundsUntil(service, async () => (await readSide()).role === "deciding");
    expect((await ask(ALPHA, { token })).status).toBe(200);
    for (const _ of [1, 2]) await pair({ ...former, number: 0 });
    expect((await ask(ALPHA, { token })).status).toBe(401);
    expect(await eventsOf("token-revoked")).toMatchObject([{ data: { token: id, by: "the other coordinator" } }]);
    expect(await eventsOf("change-undone")).toMatchObject([{ data: { change: expect.stringContaining("webhook") } }]);
  });
});

// Spec: STANDBY-1
describe("a standby coordinator", () => {
  it("holds every row of the active coordinator after a full copy and the changes since", async () => {
    const service = await foundedService();
    const webhook = await subscribe();
    await pair();
    const whole = await give();
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" }, headers: { "Idempotency-Key": "k" } });
    await until(isEmpty, webhook);
    const [changes, expected] = [await give(`?since=${whole.cursor}`), await copied()];
    expect(changes.tables["events"]?.rows.length).toBeLessThan(expected["events"]?.length ?? 0);
    expect((await give(`?since=${changes.cursor}`)).tables).toEqual({});

    await forget();
    await refusedWith(await take(changes), "wrong-state");
    await take(whole);
    // What it logs by itself gives way.
    await refusedWith(await ask(`${ALPHA}/commands`, { body: { command: "switch" } }), "coordinator-standby");
    expect((await take(changes)).status).toBe(200);
    expect(await copied()).toEqual(expected);
    await evictDurableObject(stub());
    expect(await status()).toMatchObject({ epoch: 2, coordinator: { standing: "standby" } });
  });

  it("is sent the result of a `config` operation that ends after the standby has already copied a newer operation", async () => {
    await foundedService();
    const command = async (body: object) =>
      (await (await ask(`${ALPHA}/commands`, { body })).json<{ operation: { op: number } }>()).operation;
    const { op } = await command({ command: "config", settings: { work_mem: "1MB" } });
    await command({ command: "datasource-shun", member: "db3" });
    const { cursor } = await give();
    await command({ command: "cancel", op });
    const { columns = [], rows = [] } = (await give(`?since=${cursor}`)).tables["operations"] ?? {};
    expect(rows.map((row) => row[columns.indexOf("op")])).toContain(op);
  });

  it("that is long-polling receives a change at once", async () => {
    await foundedService();
    const waiting = give(`?since=${(await give()).cursor}&waitMs=30000`);
    await causeEvent("news");
    expect(JSON.stringify((await waiting).tables["tokens"])).toContain("news");
  });

  it("refuses changes, reports no metrics, and names the active coordinator", async () => {
    await foundedService();
    await pair();
    const whole = await give();
    await forget();
    await take(whole);
    const referral = { code: "coordinator-standby", coordinator: PAIR.own };
    expect(await (await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } })).json()).toMatchObject(referral);
    expect(await (await ask(ALPHA, { headers: { [DECIDING_HEADER]: "1" } })).json()).toMatchObject(referral);
    expect(await (await ask("/metrics")).text()).not.toContain("alpha");
  });

  it("delivers pending webhook messages only after it has taken over", async () => {
    await foundedService();
    await pair();
    const webhook = await subscribe({ events: ["token-created"] });
    await setAnswers(webhook.box, 500);
    await causeEvent("pending");
    await until(isTried(1), webhook);
    const whole = await give();
    await forget();
    pass(3_600_000);
    await take(whole);
    expect(await alarm()).toBeNull();
    await ask(`${ALPHA}/commands`, { body: { command: "coordinator-takeover" } });
    const { letters } = await received(webhook, 2);
    expect(letters[1]?.body).toBe(letters[0]?.body);
  });
});

// Spec: PROBLEM-6
describe("the alerts of a standby coordinator", { timeout: 120_000 }, () => {
  /** The active coordinator, with a pager and a receiver of problems that have had all their messages. */
  async function active() {
    const service = await foundedService();
    const pager = await subscribe({ routingKey: "0".repeat(32) });
    const own = await subscribe({ events: ["problem-raised", "problem-resolved"] });
    await until(isEmpty, pager);
    const side = await (await pair()).json<object>();
    return { service, pager, own, side, whole: await give() };
  }

  async function standby() {
    const before = await active();
    await forget();
    await take(before.whole);
    return before;
  }

  /** Only db1 turns to the standby. */
  async function wait({ members }: Service, seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += 1) {
      pass(1_000);
      const answer = await members.db1.speak((poll, token) => send({ ...poll, unansweredMs: 60_000 }, token));
      await refusedWith(answer, "coordinator-standby");
    }
  }

  /** What a receiver has answered is stored a moment later. */
  async function untilTried(): Promise<void> {
    const isTriedOnce = () =>
      runInDurableObject(stub(), (_, { storage }) =>
        storage.kv.get<{ pending: { tries: number }[] }>("standby-alerts")?.pending.every(({ tries }) => tries > 0),
      );
    while (!(await isTriedOnce())) await scheduler.wait(10);
  }

  async function expectOneIncident({ pager, own }: { pager: Made; own: Made }, code: string): Promise<void> {
    const [, trigger, ...later] = (await received(pager, 3)).letters.map(
      ({ body }) => JSON.parse(body) as { dedup_key: string },
    );
    expect(trigger).toMatchObject({ event_action: "trigger" });
    expect(later).toMatchObject([{ event_action: "resolve", dedup_key: trigger?.dedup_key }]);
    expect((await received(own, 2)).letters.map((letter) => verified(letter, own))).toMatchObject([
      { type: "problem-raised", data: { code, severity: "critical" } },
      { type: "problem-resolved", data: { code } },
    ]);
  }

  it.for(["returns", "is given up"])(
    "open one PagerDuty incident while the standby waits to take over, and resolve it when the other coordinator %s",
    async (end) => {
      const scene = await standby();
      await wait(scene.service, 25);
      await received(scene.pager, 2);
      await untilTried();
      await evictDurableObject(stub());
      await wait(scene.service, 20);
      if (end === "returns") {
        await pair(scene.side);
        await take(scene.whole);
      } else await ask(`${ALPHA}/commands`, { body: { command: "coordinator-takeover", force: true } });
      await expectOneIncident(scene, "standby-waits");
    },
  );

  it("are not sent while it is in contact with the active coordinator", async () => {
    const { service, own, side } = await standby();
    for (let exchange = 0; exchange < 10; exchange += 1) {
      await pair(side);
      await wait(service, 3);
    }
    expect((await status()).problems?.[0]?.code).toBe("standby-waits");
    expect((await received(own, 0)).letters).toEqual([]);
  });

  it("are sent again if the receiver fails", async () => {
    const { service, own } = await standby();
    await setAnswers(own.box, 500, 204);
    await wait(service, 17);
    await received(own, 1);
    await untilTried();
    await wait(service, 15);
    const [first, second] = (await received(own, 2)).letters;
    expect(second?.headers["webhook-id"]).toBe(first?.headers["webhook-id"]);
  });

  it("resolve a PagerDuty incident that this coordinator opened while it was active, if its successor does not know that incident", async () => {
    const scene = await active();
    await ask(`${ALPHA}/commands`, { body: { command: "coordinator-takeover", force: true } });
    const [successor, successorsCopy] = [await (await pair()).json<object>(), await give()];
    await runInDurableObject(stub(), (_, { storage }) => {
      storage.sql.exec("UPDATE state SET body = ?", scene.whole.tables["state"]?.rows[0]?.[1]);
    });
    await evictDurableObject(stub());
    await rest(scene.service, 1);
    for (let review = 0; review < 4; review += 1) {
      pass(10_000);
      await runDurableObjectAlarm(stub());
    }
    await Promise.all([until(isEmpty, scene.pager), until(isEmpty, scene.own)]);
    await received(scene.pager, 2);
    await pair(successor);
    expect((await take(successorsCopy)).status).toBe(200);
    await expectOneIncident(scene, "no-member-heard");
  });
});

// Spec: STORAGE-1
describe("a coordinator backup", () => {
  it("needs the admin token", async () => {
    await foundedService();
    const { token } = await (await ask(`${ALPHA}/tokens`, { body: { kind: "operator" } })).json<{ token: string }>();
    for (const path of ["/v1/secrets", COPY, `${COPY}/pair`])
      await refusedWith(await ask(path, { token }), "forbidden");
    await refusedWith(await ask(`${COPY}?to=replace`, { method: "PUT", token, body: await give() }), "forbidden");
  });

  it("that is refused changes nothing", async () => {
    await foundedService();
    const [whole, before] = [await give(), await stored()];
    const state = { columns: ["id", "body"], rows: [[1, "{"]], kept: [] };
    await refusedWith(await take(whole), "dataservice-exists");
    await refusedWith(await take(whole, "restore"), "dataservice-exists");
    await refusedWith(await take({ ...whole, mac: "0" }, "replace"), "wrong-secret");
    await refusedWith(await take({ ...whole, migration: 1_000 }, "replace"), "not-supported");
    await refusedWith(await take({ ...whole, tables: { ...whole.tables, state } }, "replace"), "invalid-request");
    await refusedWith(await take({ ...whole, tables: { meta: state } }, "replace"), "invalid-request");
    expect(await stored()).toEqual(before);
  });

  it("with an older schema is migrated when restored, and the restored coordinator starts in the role `taking-over`, with no standby", async () => {
    await foundedService();
    await pair();
    const whole = await give();
    const { answered_requests: _answers, deliveries: _deliveries, problems: _problems, ...others } = whole.tables;
    const {
      keyring: _keyring,
      silences: _silences,
      incidents: _incidents,
      unobserved: _gaps,
      tokens: _tokens,
      ...tables
    } = others;
    await forget();
    expect(await (await take({ ...whole, migration: 4, tables }, "restore")).json()).toMatchObject({
      role: "taking-over",
      pair: null,
    });
    expect((await give()).tables["answered_requests"]?.rows).toEqual([]);
    expect(await (await ask("/v1/dataservices")).json()).toMatchObject({ dataservices: [{ name: "alpha" }] });
  });
});

describe("an exported copy of a dataservice's state", () => {
  const inPieces = (text: string, size: number): ReadableStream<Uint8Array> => {
    const bytes = new TextEncoder().encode(text);
    return new ReadableStream({
      start(stream) {
        for (let at = 0; at < bytes.length; at += size) stream.enqueue(bytes.slice(at, at + size));
        stream.close();
      },
    });
  };
  const addLines = (count: number, text: string) =>
    runInDurableObject(stub(), (_, { storage }) => {
      for (let line = 0; line < count; line += 1)
        storage.sql.exec("INSERT INTO transcript (op, line, body) VALUES (999, ?, ?)", line, text);
    });

  it("is parsed the same whatever its indentation and chunk size", async () => {
    await foundedService();
    await addLines(3, '\\"],[{ \u00e4\u{1F418}\\');
    const copy = await give();
    for (const text of [JSON.stringify(copy), JSON.stringify(copy, null, 1)])
      for (const size of [1, 7, 100, 1_000_000])
        expect(await parseCopy(inPieces(text, size), "alpha")).toEqual({ ok: true, value: copy });
  });

  it("is refused if it is truncated, too deeply nested, malformed or of another dataservice", async () => {
    await foundedService();
    const copy = await give();
    const text = JSON.stringify(copy);
    const bad = ["", "[", "[]", "]", "[".repeat(10_000), text.slice(0, -1), text.slice(0, -9), `${text}[]`];
    bad.push(text.replace('"rows":[[', '"rows":[[{},'), JSON.stringify({ ...copy, dataservice: "beta" }));
    for (const each of bad)
      expect(await parseCopy(inPieces(each, 100), "alpha")).toMatchObject({ code: "invalid-request" });
  });

  it("is refused with `payload-too-large` if it would be too large to import again", async () => {
    await foundedService();
    await addLines(MAX_COPY_BYTES / 1_048_576, '"'.repeat(524_288));
    expect(await refusedWith(await ask(COPY), "payload-too-large")).toContain("webhook ls");
  });

  it("is restored with the requested Cloudflare location hint, which every request of the restore passes to the Durable Object", async () => {
    await foundedService();
    const body = JSON.stringify(await give());
    await forget();
    const reached = vi.spyOn(Object.getPrototypeOf(env.COORDINATOR) as typeof env.COORDINATOR, "getByName");
    const headers = { Authorization: `Bearer ${ADMIN}`, "Content-Type": "application/json" };
    const request = (path: string, init = {}) =>
      worker.fetch(new Request(`http://coordinator${COPY}${path}`, { headers, ...init }), env);
    expect((await request("/pair?location=oc")).status).toBe(404);
    expect((await request("?to=restore&location=oc", { method: "PUT", body })).status).toBe(200);
    const asked = reached.mock.calls.filter(([name]) => name === "alpha");
    expect(asked.map(([, options]) => options?.locationHint)).toEqual(["oc", "oc"]);
    reached.mockRestore();
  });
});
