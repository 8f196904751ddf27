/**
 * The storage of a dataservice's Durable Object, as rows of its SQLite database. It makes no decisions. Methods that
 * write must be called inside the transaction of their event.
 */
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { NONE_RAISED, type RaisedProblems } from "#shared/core/cluster/problems/raised.ts";
import type { ClusterStep, DurableState, LeaseRecord, OperationRecord } from "#shared/core/cluster/state/state.ts";
import type { Reign } from "#shared/domain/reign.ts";
import type { Silence } from "#shared/domain/tolerance.ts";
import { TokenTable } from "../auth/token-table.ts";
import { Outbox } from "../webhooks/outbox.ts";
import { WebhookTable } from "../webhooks/webhook-table.ts";
import type { LoggedEvent, StoredEvent } from "./events.ts";

import { KeyringTable } from "../auth/keyring.ts";
import { IncidentTable } from "../incidents/table.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import { settingsAfter } from "#shared/core/cluster/requests/settings.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";

/** How many events are kept. Older ones are deleted in batches. */
export const EVENTS_KEPT = 10_000;
const EVENTS_BATCH = 100;
/** How many operations are kept, with their transcripts. */
export const OPERATIONS_KEPT = 1_000;

/**
 * Identifies one start of the object. `generation` counts the starts. It begins at 1 again if the dataservice is
 * deleted and created again in the same object, so `creation` is a random id that tells those apart.
 */
export interface Instance {
  creation: string;
  generation: number;
}

/**
 * `by` is who requested the operation, as named in the event log. It is missing for automatic operations, and for those
 * from before version 0.3.
 */
export type StoredOperation = OperationRecord & { by?: string };

export interface StoredSilences {
  /** When the host first reported. */
  sinceWallMs: number;
  silences: Silence[];
}

/** Thrown when a newer instance of the object has started, so that this one may no longer write. */
export class StaleInstance extends Error {
  constructor(own: Instance, stored: Instance) {
    super(
      own.creation === stored.creation
        ? `generation ${own.generation} has been replaced by ${stored.generation}`
        : `the dataservice of generation ${own.generation} has been deleted, and another one created`,
    );
    this.name = "StaleInstance";
  }
}

export class Store {
  readonly #sql: SqlStorage;
  readonly #onEvent: () => void;
  readonly #newestEvents = new Map<string, { id: number; searchedTo: number }>();
  readonly tokens: TokenTable;
  readonly keyring: KeyringTable;
  readonly webhooks: WebhookTable;
  readonly outbox: Outbox;
  readonly incidents: IncidentTable;

  /** `onEvent` is called when an event was appended, in its transaction. */
  constructor(sql: SqlStorage, onEvent: () => void = () => {}) {
    this.#sql = sql;
    this.#onEvent = onEvent;
    this.tokens = new TokenTable(sql);
    this.keyring = new KeyringTable(sql);
    this.webhooks = new WebhookTable(sql);
    this.outbox = new Outbox(sql, this.webhooks);
    this.incidents = new IncidentTable(sql);
  }

  /** Runs `change` in one transaction. Rows that it has read into memory are forgotten if it is rolled back. */
  transact<T>(storage: DurableObjectStorage, change: () => T): T {
    try {
      return storage.transactionSync(change);
    } catch (error) {
      this.dropCaches();
      throw error;
    }
  }

  /** Forgets the rows that are kept in memory. Call this after the tables were changed directly. */
  dropCaches(): void {
    this.tokens.dropCache();
    this.keyring.dropCache();
    this.#newestEvents.clear();
  }

  /** Inserts the first rows of a new dataservice. */
  create(durable: DurableState): void {
    this.#write("INSERT INTO meta (id, generation, creation) VALUES (1, 0, hex(randomblob(16)))");
    this.#write("INSERT INTO lease (id, body, confirmations) VALUES (1, NULL, 0)");
    this.#write("INSERT INTO state (id, body) VALUES (1, ?)", serializeState(durable));
  }

  /** Starts the next generation. From then on only its instance may write. */
  nextInstance(): Instance {
    this.#write("UPDATE meta SET generation = generation + 1");
    return this.#instance();
  }

  /** Throws `StaleInstance` when another instance has started since. Spec: ID-8 */
  assertCurrent(own: Instance): void {
    const stored = this.#instance();
    if (stored.generation !== own.generation || stored.creation !== own.creation) {
      throw new StaleInstance(own, stored);
    }
  }

  /** Reads the stored state and lease. A setting that is newer than the state has its default. */
  load(): { durable: DurableState; lease: LeaseRecord | null } {
    const reigns = this.#sql
      .exec<{ body: string }>("SELECT body FROM reigns ORDER BY epoch")
      .toArray()
      .map(({ body }) => JSON.parse(body) as Reign);
    const stored = JSON.parse(this.#sql.exec<{ body: string }>("SELECT body FROM state").one().body) as DurableState;
    const { body } = this.#sql.exec<{ body: string | null }>("SELECT body FROM lease").one();
    return {
      durable: { ...stored, settings: settingsAfter(DEFAULT_SETTINGS, stored.settings), reigns },
      lease: body === null ? null : (JSON.parse(body) as LeaseRecord),
    };
  }

  /** Writes what a step has changed. `findIncident` returns the incident report that webhooks get with an event. */
  save(
    before: { durable: DurableState; lease: LeaseRecord | null },
    step: ClusterStep,
    wallMs: number,
    findIncident?: (event: LogEvent) => Incident | undefined,
  ): void {
    const { durable, lease } = step.state;
    if (durable !== before.durable) this.saveDurable(before.durable, durable);
    if (lease !== before.lease) {
      this.#write("UPDATE lease SET body = ?, confirmations = confirmations + 1", lease && JSON.stringify(lease));
    } else if (step.confirm) {
      this.#write("UPDATE lease SET confirmations = confirmations + 1");
    }
    const requester = step.events.find((event) => event.kind === "operator-command")?.by;
    for (const effect of step.effects) {
      if (effect.kind === "operation") this.#saveOperation(effect.record, requester);
      else this.#appendTranscript(effect.op, effect.entry);
    }
    for (const event of step.events) this.appendEvent(event, wallMs, () => findIncident?.(event));
  }

  /**
   * Adds an event to the log and queues its webhook deliveries with it, so that no webhook misses a stored event.
   * From time to time it also deletes the oldest events. Spec: HOOK-1
   */
  appendEvent(event: LoggedEvent, wallMs: number, findIncident?: () => Incident | undefined): void {
    const insert = "INSERT INTO events (wall_ms, body) VALUES (?, ?) RETURNING id";
    const { id } = this.#sql.exec<{ id: number }>(insert, wallMs, JSON.stringify(event)).one();
    this.outbox.enqueue({ id, event, wallMs }, findIncident);
    if (id % EVENTS_BATCH === 0) this.#write("DELETE FROM events WHERE id <= ?", id - EVENTS_KEPT);
    this.#onEvent();
  }

  /** Returns the events after `after`, oldest first, and the id of the newest event in the log. */
  events(after: number, limit: number): { events: StoredEvent[]; last: number } {
    const events = this.#sql
      .exec<{ id: number; wall_ms: number; body: string }>(
        "SELECT id, wall_ms, body FROM events WHERE id > ? ORDER BY id LIMIT ?",
        after,
        limit,
      )
      .toArray()
      .map(({ id, wall_ms, body }) => ({ id, wallMs: wall_ms, event: JSON.parse(body) as LoggedEvent }));
    return { events, last: this.lastEvent() };
  }

  /** Searches each event only once for these kinds, because Cloudflare counts the rows that are read. */
  newestEvent(kinds: readonly LoggedEvent["kind"][]): StoredEvent | null {
    const key = JSON.stringify(kinds);
    const known = this.#newestEvents.get(key) ?? { id: 0, searchedTo: 0 };
    const [row] = this.#sql.exec<{ id: number }>(
      `SELECT id FROM events WHERE id > ? AND json_extract(body, '$.kind') IN (SELECT value FROM json_each(?))
        ORDER BY id DESC LIMIT 1`,
      known.searchedTo,
      key,
    );
    const id = row?.id ?? known.id;
    const { events, last } = this.events(id - 1, 1);
    this.#newestEvents.set(key, { id, searchedTo: last });
    // The event may have been deleted since it was found.
    return events.find((event) => event.id === id) ?? null;
  }

  /** Returns the newest `problem-raised` event with this cause. */
  findLastRaised(cause: string): Omit<StoredEvent, "event"> | null {
    const [row] = this.#sql.exec<{ id: number; wallMs: number }>(
      `SELECT id, wall_ms AS wallMs FROM events
        WHERE json_extract(body, '$.kind') = 'problem-raised' AND json_extract(body, '$.cause') = ? ORDER BY id DESC LIMIT 1`,
      cause,
    );
    return row ?? null;
  }

  lastEvent(): number {
    return this.#sql.exec<{ last: number }>("SELECT coalesce(max(id), 0) AS last FROM events").one().last;
  }

  operation(op: number): StoredOperation | null {
    const [row] = this.#sql.exec<{ body: string }>("SELECT body FROM operations WHERE op = ?", op).toArray();
    return row ? (JSON.parse(row.body) as StoredOperation) : null;
  }

  /** The newest operations before `before`, newest first. */
  operations(limit: number, before = Number.MAX_SAFE_INTEGER): StoredOperation[] {
    return this.#sql
      .exec<{ body: string }>("SELECT body FROM operations WHERE op < ? ORDER BY op DESC LIMIT ?", before, limit)
      .toArray()
      .map(({ body }) => JSON.parse(body) as StoredOperation);
  }

  transcript(op: number): LogEvent[] {
    return this.#sql
      .exec<{ body: string }>("SELECT body FROM transcript WHERE op = ? ORDER BY line", op)
      .toArray()
      .map(({ body }) => JSON.parse(body) as LogEvent);
  }

  raised(): RaisedProblems {
    const [row] = this.#sql.exec<{ body: string }>("SELECT body FROM problems").toArray();
    return row ? (JSON.parse(row.body) as RaisedProblems) : NONE_RAISED;
  }

  saveRaised(raised: RaisedProblems): void {
    this.#write("INSERT OR REPLACE INTO problems (id, body) VALUES (1, ?)", JSON.stringify(raised));
  }

  silences(): Map<string, StoredSilences> {
    const rows = this.#sql.exec<{ host: string; body: string }>("SELECT host, body FROM silences").toArray();
    return new Map(rows.map(({ host, body }) => [host, JSON.parse(body) as StoredSilences]));
  }

  saveSilences(host: string, silences: StoredSilences): void {
    this.#write("INSERT OR REPLACE INTO silences (host, body) VALUES (?, ?)", host, JSON.stringify(silences));
  }

  deleteSilences(host: string): void {
    this.#write("DELETE FROM silences WHERE host = ?", host);
  }

  saveDurable(before: DurableState, after: DurableState): void {
    this.#write("UPDATE state SET body = ?", serializeState(after));
    for (const [index, reign] of after.reigns.entries()) {
      if (reign === before.reigns[index]) continue;
      this.#write(
        "INSERT INTO reigns (epoch, body) VALUES (?, ?) ON CONFLICT (epoch) DO UPDATE SET body = excluded.body",
        reign.epoch,
        JSON.stringify(reign),
      );
    }
  }

  /**
   * Stores an operation. `requester` is who gave the command of this step, and is recorded only for a new operation. An
   * existing operation keeps its own requester, even if this command ends it.
   */
  #saveOperation(record: OperationRecord, requester: string | undefined): void {
    const { by } = this.operation(record.op) ?? { by: record.requestedBy === "operator" ? requester : undefined };
    this.#write(
      "INSERT INTO operations (op, body) VALUES (?, ?) ON CONFLICT (op) DO UPDATE SET body = excluded.body",
      record.op,
      JSON.stringify({ ...record, by }),
    );
    this.#write("DELETE FROM operations WHERE op <= ?", record.op - OPERATIONS_KEPT);
    this.#write("DELETE FROM transcript WHERE op <= ?", record.op - OPERATIONS_KEPT);
  }

  #appendTranscript(op: number, entry: LogEvent): void {
    this.#write(
      "INSERT INTO transcript (op, line, body) SELECT ?1, coalesce(max(line), 0) + 1, ?2 FROM transcript WHERE op = ?1",
      op,
      JSON.stringify(entry),
    );
  }

  #instance(): Instance {
    return this.#sql.exec<{ creation: string; generation: number }>("SELECT creation, generation FROM meta").one();
  }

  #write(statement: string, ...bindings: (string | number | null)[]): void {
    this.#sql.exec(statement, ...bindings);
  }
}

/** Reigns have rows of their own, because most changes do not concern them. */
function serializeState(durable: DurableState): string {
  const { reigns: _, ...rest } = durable;
  return JSON.stringify(rest);
}
