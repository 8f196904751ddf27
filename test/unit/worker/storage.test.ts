import { abortAllDurableObjects, evictDurableObject, runInDurableObject } from "cloudflare:test";
import { env } from "cloudflare:workers";
import { describe, expect } from "vitest";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { attempt } from "../../../worker/object/attempt.ts";
import { isSetUp, migrate, MIGRATIONS, type Migration } from "../../../worker/object/migrations.ts";
import { EVENTS_KEPT, OPERATIONS_KEPT, Store } from "../../../worker/object/store.ts";
import { upgradeState } from "../../../worker/object/state-migration.ts";
import { it } from "./fixtures.ts";
import {
  ask,
  createService,
  foundedService,
  isWhole,
  killPrimary,
  pass,
  rest,
  roundsUntil,
  rowsChanged,
  send,
  stored,
  stub,
} from "./service.ts";
import { zReply } from "#shared/domain/wire/reply.ts";

interface LeaseRow {
  body: string | null;
  confirmations: number;
}

async function lease(): Promise<{ serial: number; confirmations: number }> {
  const [row] = (await stored())["lease"] as LeaseRow[];
  const body = row?.body ? (JSON.parse(row.body) as { serial: number }) : { serial: 0 };
  return { serial: body.serial, confirmations: row?.confirmations ?? -1 };
}

describe("the rows that the coordinator writes to its storage", () => {
  // Spec: LEASE-7
  it("are about one per lease renewal while idle", async ({ service }) => {
    await rest(service, 2);
    const before = { rows: await rowsChanged(), ...(await lease()) };
    await rest(service, 40);
    const after = { rows: await rowsChanged(), ...(await lease()) };
    const extensions = after.serial - before.serial;
    expect(extensions).toBeGreaterThanOrEqual(38);
    expect(extensions).toBeLessThanOrEqual(40);
    // One moves the alarm, and one clears a problem of the bootstrap that was never announced.
    expect(after.rows - before.rows).toBeLessThanOrEqual(extensions + 2);
  });

  it("are one per update of the lease, as measured by Cloudflare's counter rowsWritten", async () => {
    await foundedService();
    const written = await runInDurableObject(
      stub(),
      (_, { storage }) => storage.sql.exec("UPDATE lease SET confirmations = confirmations + 1").rowsWritten,
    );
    expect(written).toBe(1);
  });

  // Spec: POLL-2
  it("are zero for a repeated poll and for a refused one", async ({ service }) => {
    // The very same poll comes twice.
    let [poll, token, answered] = [service.members.db2.poll, "", ""];
    await service.members.db2.speak(async (...sent) => {
      [poll, token] = sent;
      const response = await send(poll, token);
      answered = await response.clone().text();
      return response;
    });
    const before = await stored();
    const again = await send(poll, token);
    expect(again.status).toBe(200);
    expect(await again.text()).toBe(answered);
    const older = await send({ ...poll, seq: poll.seq - 1 }, token);
    expect(older.status).toBe(409);
    expect(await older.json()).toMatchObject({ code: "stale-poll" });
    expect(await stored()).toEqual(before);
  });

  it("are counted by the tests' row counter, which counts setting the Durable Object's alarm as one row", async () => {
    await createService();
    const before = await rowsChanged();
    await runInDurableObject(stub(), (_, { storage }) => storage.setAlarm(Date.now() + 100_000));
    expect((await rowsChanged()) - before).toBe(1);
  });

  // Spec: PROBLEM-3
  it("stay few while agents poll, because the alarm is reset at most twice a minute and never becomes due", async ({
    service,
  }) => {
    const times = new Set<number | null>();
    for (let second = 0; second < 60; second += 1) {
      await rest(service, 1);
      const due = await runInDurableObject(stub(), (_, { storage }) => storage.getAlarm());
      expect(due).toBeGreaterThan(Date.now() + 1_000);
      expect(due).toBeLessThanOrEqual(Date.now() + 40_000);
      times.add(due);
    }
    expect(times.size).toBeLessThanOrEqual(3);
  });
});

describe("the cached tokens and keyring", () => {
  it("are reverted when a transaction is rolled back", async () => {
    await createService();
    await runInDurableObject(stub(), (_, { storage }) => {
      const store = new Store(storage.sql);
      const read = () => ({ ids: store.tokens.listAgentTokenIds(), keyring: store.keyring.read() });
      const before = read();
      const change = (): never => {
        store.tokens.remove(before.ids[0] ?? "");
        store.keyring.write({ ...before.keyring, revision: "next" });
        expect(read()).toMatchObject({ ids: before.ids.slice(1), keyring: { revision: "next" } });
        throw new Error("the disk is full");
      };
      expect(() => store.transact(storage, change)).toThrow("the disk is full");
      expect(read()).toEqual(before);
    });
  });

  // Spec: ID-8
  it("give no secrets to a token that a newer instance of the Durable Object has revoked", async ({ service }) => {
    await runInDurableObject(stub(), (_, { storage }) => {
      storage.sql.exec("UPDATE meta SET generation = generation + 1");
      storage.sql.exec("DELETE FROM tokens WHERE host = 'db1'");
    });
    expect((await ask("/v1/dataservices/alpha/hosts/db1", { token: service.members.db1.token })).status).toBe(401);
  });
});

// Spec: POLL-4
describe("a reply that carries a lease, a command or the end of a lease", () => {
  it("is sent only after a storage write confirms that this coordinator is still in charge; a reply with no news needs no write", async ({
    service,
  }) => {
    const seen = { authoritative: 0, other: 0 };
    const speakAndCompare = async (member: (typeof service.members)["db1"]): Promise<void> => {
      pass(250);
      const before = await lease();
      const version = member.poll.version;
      await member.speak(send);
      const confirmed = (await lease()).confirmations - before.confirmations;
      const { lease: granted, commands, leaseEnded } = member.reply ?? { lease: null, commands: [], leaseEnded: null };
      const hasAuthority = granted !== null || commands.length > 0 || leaseEnded !== null;
      seen[hasAuthority ? "authoritative" : "other"] += 1;
      // Of the others, those that tell the member of a durable change may have made it.
      const mustBe = hasAuthority ? 1 : member.reply?.version === version ? 0 : confirmed;
      expect({ hasAuthority, confirmed }).toEqual({ hasAuthority, confirmed: mustBe });
    };
    for (let count = 0; count < 4; count += 1) {
      for (const member of Object.values(service.members)) await speakAndCompare(member);
    }
    killPrimary(service);
    for (let count = 0; count < 8; count += 1) {
      for (const member of Object.values(service.members)) await speakAndCompare(member);
    }
    expect(await isWhole(2, ["db1"])).toBe(true);
    expect(seen.authoritative).toBeGreaterThanOrEqual(5);
    expect(seen.other).toBeGreaterThanOrEqual(5);
  });

  // Spec: POLL-6
  it("is sent only after a storage write, even if it just repeats a command", async ({ service }) => {
    killPrimary(service);
    const { db1, db2, db3 } = service.members;
    await db1.speak(send);
    // db2 is told, but the answer is lost on its way; only the repetition reaches it.
    for (const member of [db3, db2]) {
      pass(20);
      await send({ ...member.poll, seq: member.poll.seq + 1, server: member.server }, member.token);
      member.poll = { ...member.poll, seq: member.poll.seq + 1 };
    }
    const before = { ...(await lease()), reigns: (await stored())["reigns"] };
    pass(600);
    await db2.speak(send);
    expect(db2.obeyed.at(-1)).toMatchObject({ kind: "promote", epoch: 2 });
    expect((await stored())["reigns"]).toEqual(before.reigns);
    expect((await lease()).confirmations).toBe(before.confirmations + 1);
  });
});

describe("migrations", () => {
  const scratch = () => env.COORDINATOR.getByName("scratch");
  const released = MIGRATIONS.length;
  const next: Migration = {
    id: released + 1,
    name: "notes",
    statements: ["CREATE TABLE notes (id INTEGER PRIMARY KEY, body TEXT)"],
  };
  const broken: Migration = {
    id: released + 2,
    name: "broken",
    statements: ["CREATE TABLE half (id INTEGER)", "CREATE NONSENSE"],
  };

  it("run once each, in order, and keep the stored data", async () => {
    await runInDurableObject(scratch(), (_, { storage }) => {
      expect(isSetUp(storage.sql)).toBe(false);
      expect(migrate(storage.sql, MIGRATIONS, 1)).toBe(MIGRATIONS.length);
      storage.sql.exec("INSERT INTO meta (id, generation) VALUES (1, 7)");
      expect(isSetUp(storage.sql)).toBe(true);
      expect(migrate(storage.sql, [...MIGRATIONS, next], 2)).toBe(1);
      expect(migrate(storage.sql, [...MIGRATIONS, next], 3)).toBe(0);
      expect(storage.sql.exec("SELECT generation FROM meta").one()).toEqual({ generation: 7 });
      const applied = storage.sql.exec("SELECT id, applied_wall_ms FROM migrations ORDER BY id").toArray();
      expect(applied).toEqual([...MIGRATIONS, next].map(({ id }) => ({ id, applied_wall_ms: id === next.id ? 2 : 1 })));
    });
  });

  it("that fail leave nothing behind", async () => {
    await runInDurableObject(scratch(), (_, { storage }) => {
      storage.transactionSync(() => migrate(storage.sql, MIGRATIONS, 1));
      expect(() => storage.transactionSync(() => migrate(storage.sql, [...MIGRATIONS, next, broken], 2))).toThrow(
        /NONSENSE/,
      );
      const tables = storage.sql.exec("SELECT name FROM sqlite_master WHERE name IN ('notes', 'half')").toArray();
      expect(tables).toEqual([]);
    });
  });

  it("keep what the first version stored", async () => {
    await runInDurableObject(scratch(), (_, { storage }) => {
      migrate(storage.sql, MIGRATIONS.slice(0, 1), 1);
      storage.sql.exec(
        "INSERT INTO tokens (id, kind, host, sha256, created_wall_ms) VALUES ('a', 'agent', 'db1', 'x', 1)",
      );
      storage.sql.exec("INSERT INTO meta (id, generation) VALUES (1, 7)");
      migrate(storage.sql, MIGRATIONS, 2);
      const instance = new Store(storage.sql).nextInstance();
      expect(instance).toEqual({ generation: 8, creation: expect.stringMatching(/^[0-9A-F]{32}$/) as string });
      const kept = { id: "a", kind: "agent", host: "db1", label: null, sha256: "x", createdWallMs: 1 };
      expect(new Store(storage.sql).tokens.list()).toEqual([kept]);
    });
  });

  // Spec: DATA-1
  it("remove the values of rows that earlier agents have reported, and keep the operator's own texts", async () => {
    await runInDurableObject(scratch(), (_, { storage: { sql } }) => {
      migrate(sql, MIGRATIONS.slice(0, 12), 1);
      const said = "1062 Could not execute Write_rows_v1 event on table app.t; Duplicate entry 'MARKER' for key 'a'";
      const body = JSON.stringify({ detail: said, blocks: [{ text: `db2 has stopped: ${said}` }] });
      sql.exec("INSERT INTO state VALUES (1, ?)", JSON.stringify({ detail: said, value: "Error 'own'" }));
      sql.exec("INSERT INTO problems VALUES (1, ?)", body);
      sql.exec("INSERT INTO events VALUES (1, 1, ?), (2, 1, '{}')", body);
      sql.exec("INSERT INTO incidents VALUES (1, 1, ?)", body);
      sql.exec("INSERT INTO operations VALUES (1, ?)", body);
      sql.exec("INSERT INTO transcript VALUES (1, 1, '{}'), (1, 2, ?)", body);
      sql.exec("INSERT INTO deliveries VALUES (7, 'hook', 1, 'x', ?, 'pending', 1, 1, 2, NULL, NULL, '')", body);
      sql.exec("INSERT INTO webhooks (id, url, secret, created_wall_ms, outage) VALUES ('hook', '', '', 1, ?)", body);
      sql.exec("INSERT INTO answered_requests VALUES (1, '', '', '', ?, 1)", body);
      migrate(sql, MIGRATIONS.slice(0, 14), 2);
      const tables = sql.exec<{ name: string }>(
        "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT GLOB '_*'",
      );
      const all = JSON.stringify(tables.toArray().map(({ name }) => sql.exec(`SELECT * FROM ${name}`).toArray()));
      expect(all).not.toContain("MARKER");
      expect(all.match(/1062 Could not execute Write_rows_v1 event on table app.t;…/g)).toHaveLength(17);
      expect(all).toContain("Error 'own'");
    });
  });

  it("keep the id of a pending webhook message", async () => {
    await runInDurableObject(scratch(), (_, { storage: { sql } }) => {
      migrate(sql, MIGRATIONS.slice(0, 3), 1);
      sql.exec("INSERT INTO webhooks VALUES ('hook', 'https://example.com', NULL, 'secret', 1)");
      sql.exec("INSERT INTO deliveries VALUES (7, 'hook', 1, 'founded', '{}', 'pending', 1, 1, 2, NULL, NULL)");
      migrate(sql, MIGRATIONS, 2);
      expect(new Store(sql).outbox.nextDeliveries(3)).toMatchObject([{ id: "msg_hook_7" }]);
    });
  });

  it("that a newer Worker has applied make an older Worker refuse the storage", async () => {
    await runInDurableObject(scratch(), (_, { storage }) => {
      migrate(storage.sql, [...MIGRATIONS, next], 1);
      expect(() => migrate(storage.sql, MIGRATIONS, 2)).toThrow(/deploy the newer Worker/);
    });
  });
});

describe("a state that an earlier version stored", () => {
  type Stored = Record<string, unknown> & {
    settings: Record<string, unknown>;
    identities: Record<string, Record<string, unknown>>;
    phase: Record<string, unknown>;
  };

  /** What the first version wrote: the same without all that came later. */
  function asOfOld(body: string, phase?: Record<string, unknown>): string {
    const { plan: _, endlessBelow: __, ...state } = JSON.parse(body) as Stored;
    const { drainMs: ___, recoverMs: ____, ...settings } = state.settings;
    const identities = Object.entries(state.identities).map(([host, { policyVersion: _____, ...identity }]) => [
      host,
      identity,
    ]);
    const olden = { ...state, settings, identities: Object.fromEntries(identities), phase: phase ?? state.phase };
    return JSON.stringify(olden);
  }

  /** An earlier version has not run the migration that completes the state. */
  function forgetCompletion(sql: SqlStorage): void {
    sql.exec("DELETE FROM migrations WHERE name = 'every field of the state'");
  }

  async function stepBack(phase?: Record<string, unknown>): Promise<void> {
    await runInDurableObject(stub(), (_, { storage }) => {
      const { body } = storage.sql.exec<{ body: string }>("SELECT body FROM state").one();
      storage.sql.exec("UPDATE state SET body = ?", asOfOld(body, phase));
      forgetCompletion(storage.sql);
    });
    await evictDurableObject(stub());
  }

  it("is loaded whole", async () => {
    await foundedService();
    const before = await runInDurableObject(stub(), (_, { storage }) => new Store(storage.sql).load());
    await stepBack();
    const after = await runInDurableObject(stub(), (_, { storage }) => new Store(storage.sql).load());
    const identities = Object.entries(before.durable.identities).map(([host, identity]) => [
      host,
      { ...identity, policyVersion: 0 },
    ]);
    expect(after.durable).toEqual({ ...before.durable, identities: Object.fromEntries(identities) });
    expect(after.durable).toMatchObject({ plan: null, endlessBelow: 0 });
  });

  it("keeps its primary, and fails over when that dies", async ({ service }) => {
    await stepBack();
    await roundsUntil(service, () => isWhole(1));
    killPrimary(service);
    expect(await roundsUntil(service, () => isWhole(2, ["db1"]))).toBeGreaterThan(0);
  });

  it("gets defaults for newer fields of phases and commands, which keep the old behaviour", () => {
    const vacant = { kind: "vacant", epoch: 1, deposed: "db1", op: 2, proof: "released", code: "no-candidate" };
    const collecting = {
      kind: "collecting",
      epoch: 1,
      deposed: "db1",
      op: 2,
      proof: "released",
      cause: "server-died",
      target: null,
      byOperator: false,
    };
    const fence = { kind: "fence", id: "2-1", op: 2, epoch: 1, deadlineMs: 1_500 };
    const old = (phase: unknown) =>
      ({ settings: {}, members: {}, identities: {}, phase, commands: { db1: fence } }) as never;
    expect(upgradeState(old(vacant))).toMatchObject({
      phase: { ...vacant, cause: "retry", welcomed: null },
      commands: { db1: { ...fence, patienceMs: 0 } },
      settings: { ...MEDIUM_SETTINGS, degradeMs: MEDIUM_SETTINGS.silentMs },
    });
    const economy = { ...(old(vacant) as object), settings: { silentMs: 22_000 } } as ReturnType<typeof upgradeState>;
    expect(upgradeState(economy).settings.degradeMs).toBe(22_000);
    const whole = upgradeState(old(collecting));
    expect(whole.phase).toEqual({
      ...collecting,
      inquiry: { kind: "clear" },
      salvage: { kind: "none" },
      isForced: false,
      mayLose: false,
    });
    expect(upgradeState(whole)).toEqual(whole);
  });

  it("gets the order of a major upgrade's job from its id, and a vacancy's withdrawn code replaced", () => {
    const upgrade = { jobs: { db2: "link.18.41.db1" } };
    const phase = { kind: "vacant", code: "failover-budget-spent" };
    const state = upgradeState({ settings: {}, members: {}, identities: {}, commands: {}, phase, upgrade } as never);
    expect(state.upgrade?.jobs).toEqual({
      db2: { id: "link.18.41.db1", order: { job: "link", to: 18, primary: "db1" } },
    });
    expect(state.phase).toMatchObject({ code: "no-candidate" });
    expect(upgradeState(state)).toEqual(state);
  });

  // Spec: SWITCH-8
  it("gets the switch's target added to a pending command to block sessions, or loses that command if the switch is over", () => {
    const shut = { kind: "shut", id: "7-1", op: 7, epoch: 1, drainMs: 5_000, deadlineMs: 9_000 };
    const plan = { kind: "switch", op: 7, primary: "db1", target: "db2", step: { kind: "draining" } };
    const old = (patch: object) =>
      ({
        settings: {},
        members: {},
        identities: {},
        phase: { kind: "deposing" },
        commands: { db1: shut },
        ...patch,
      }) as never;
    expect(upgradeState(old({ plan })).commands).toEqual({ db1: { ...shut, heir: "db2" } });
    expect(upgradeState(old({ plan: { ...plan, op: 8 } })).commands).toEqual({});
    expect(upgradeState(old({})).commands).toEqual({});
    const told = { db1: { ...shut, heir: "db3" } };
    expect(upgradeState(old({ plan, commands: told })).commands).toEqual(told);
  });

  // Spec: SWITCH-8
  it("continues in the middle of a switch, with replies that the agents can parse", async ({ service }) => {
    const { db1 } = service.members;
    await ask("/v1/dataservices/alpha/commands", { body: { command: "switch", to: "db2" } });
    const commandOf = async () => {
      const [{ body }] = (await stored())["state"] as [{ body: string }];
      return (JSON.parse(body) as { commands: Record<string, { kind: string }> }).commands["db1"]?.kind;
    };
    await roundsUntil(service, async () => (await commandOf()) === "shut");
    // It has not heard of it: the answer was lost with the Worker of before.
    db1.poll = { ...db1.poll, results: [] };
    await runInDurableObject(stub(), (_, { storage }) => {
      storage.sql.exec("UPDATE state SET body = json_remove(body, '$.commands.db1.heir')");
      forgetCompletion(storage.sql);
    });
    await abortAllDurableObjects();
    for (let count = 1; count <= 3; count += 1) {
      pass(600);
      const at = Date.now();
      const clocks = { monoMs: at, bootMs: at, wallMs: at };
      const poll = { ...db1.poll, seq: db1.poll.seq + count, server: db1.server, clocks };
      const reply = zReply.safeParse(await (await send(poll, db1.token)).json());
      expect(reply.error?.issues ?? []).toEqual([]);
    }
  });
});

describe("storage limits", () => {
  it("only the newest events are kept, and their ids keep increasing", async () => {
    await createService();
    const { events, last } = await runInDurableObject(stub(), (_, { storage }) => {
      const store = new Store(storage.sql);
      storage.transactionSync(() => {
        for (let count = 0; count < EVENTS_KEPT + 250; count += 1)
          store.appendEvent({ kind: "agent-started", host: "db1", startCount: count }, count);
      });
      return {
        events: storage.sql.exec<{ n: number }>("SELECT count(*) AS n FROM events").one().n,
        last: store.events(0, 1).last,
      };
    });
    expect(events).toBeGreaterThanOrEqual(EVENTS_KEPT);
    expect(events).toBeLessThan(EVENTS_KEPT + 100);
    expect(last).toBe(EVENTS_KEPT + 252);
    const page = await (
      await ask(`/v1/dataservices/alpha/events?after=${last - 2}&limit=10`)
    ).json<{ events: { id: number }[] }>();
    expect(page.events.map(({ id }) => id)).toEqual([last - 1, last]);
  });

  it("a search for the newest event of a kind reads the log only once", async () => {
    await createService();
    const found = await runInDurableObject(stub(), (_, { storage }) => {
      const cursors: { rowsRead: number }[] = [];
      const exec = (query: string, ...values: unknown[]) => {
        const cursor = storage.sql.exec(query, ...values);
        cursors.push(cursor);
        return cursor;
      };
      const store = new Store({ exec } as SqlStorage);
      const append = (count: number): void => {
        for (let left = count; left > 0; left -= 1)
          store.appendEvent({ kind: "agent-started", host: "db1", startCount: left }, 0);
      };
      const search = (): number | undefined => store.newestEvent(["sync-sets-covered"])?.wallMs;
      append(1_000);
      const before = search();
      cursors.length = 0;
      search();
      const rows = cursors.reduce((sum, { rowsRead }) => sum + rowsRead, 0);
      store.appendEvent({ kind: "sync-sets-covered", version: 1, retired: [] }, 7);
      const after = [search(), search()];
      storage.sql.exec("DELETE FROM events WHERE wall_ms = 7");
      return { before, isCheap: rows < 10, after, deleted: search() };
    });
    expect(found).toEqual({ before: undefined, isCheap: true, after: [7, 7], deleted: undefined });
  });

  it("an exhausted storage quota is named in the error", () => {
    const result = attempt("poll", () => {
      throw new Error("Exceeded allowed rows read in Durable Objects free tier.");
    });
    expect(result).toMatchObject({ code: "coordinator-unavailable", detail: expect.stringContaining("(rows read)") });
  });

  it("only the newest operations and their transcripts are kept", async ({ service }) => {
    const [record] = (await stored())["operations"] as { body: string }[];
    const counts = await runInDurableObject(stub(), (_, { storage }) => {
      const store = new Store(storage.sql);
      const { durable, lease: leaseRecord } = store.load();
      const founding = JSON.parse(record?.body ?? "") as { op: number };
      storage.transactionSync(() => {
        for (let op = 2; op <= OPERATIONS_KEPT + 5; op += 1) {
          const step = { state: { durable, lease: leaseRecord } } as Parameters<Store["save"]>[1];
          store.save(
            { durable, lease: leaseRecord },
            {
              ...step,
              effects: [{ kind: "operation", record: { ...founding, op } as never }],
              events: [],
              confirm: false,
            },
            0,
          );
        }
      });
      return storage.sql
        .exec("SELECT (SELECT count(*) FROM operations) AS operations, (SELECT count(*) FROM transcript) AS transcript")
        .one();
    });
    expect(counts).toEqual({ operations: OPERATIONS_KEPT, transcript: 0 });
    expect(service.members.db1.isOpen()).toBe(true);
  });
});

it("each new instance of the Durable Object increments the stored generation number, and logs it", async () => {
  await createService();
  await evictDurableObject(stub());
  await ask("/v1/dataservices/alpha");
  await abortAllDurableObjects();
  await ask("/v1/dataservices/alpha");
  const { events } = await (
    await ask("/v1/dataservices/alpha/events")
  ).json<{ events: { kind: string; data: unknown }[] }>();
  expect(events.map(({ kind, data }) => ({ kind, data }))).toEqual([
    { kind: "dataservice-created", data: { by: "admin" } },
    ...[1, 2, 3].map((generation) => ({ kind: "coordinator-started", data: { generation } })),
  ]);
});

it("the state and the tokens survive a restart", async ({ service }) => {
  const before = await stored();
  await abortAllDurableObjects();
  expect(await stored()).toMatchObject({
    state: before["state"],
    lease: before["lease"],
    reigns: before["reigns"],
    tokens: before["tokens"],
  });
  pass(50);
  expect((await service.members.db3.speak(send)).status).toBe(200);
  await roundsUntil(service, () => isWhole(1));
});
