/**
 * The deliveries of events to webhooks, as rows of the object's database. A delivery is written in the transaction of
 * its event, and its outcome in a separate transaction. So each event is delivered at least once, even after a crash in
 * between.
 */
import type { Deliveries, Delivery, WebhookTemplate } from "#shared/protocol/api.ts";
import { buildPage, type PageRequest } from "../rpc-result.ts";
import type { WebhookMessage } from "./delivery.ts";
import { composeDelivery, heartbeatBody, type TimedWebhookInput } from "./templates.ts";
import type { WebhookTable } from "./webhook-table.ts";

/**
 * How many deliveries of each state are kept for a webhook. A receiver with more pending deliveries than this has
 * stopped listening. Spec: HOOK-1
 */
export const PENDING_KEPT = 10_000;
export const DELIVERED_KEPT = 100;
export const DEAD_KEPT = 1_000;
/** The limit `PENDING_KEPT` is enforced once in this many events. */
const PENDING_BATCH = 100;
/**
 * After this many failures, which take about an hour, a delivery no longer blocks newer ones, because its receiver may
 * reject this message forever. Messages for Slack and PagerDuty always keep their order, because a late one would
 * report an outage that is over. Spec: HOOK-1
 */
export const ORDERED_TRIES = 12;

const STATES = ["pending", "delivered", "dead"] as const satisfies Delivery["state"][];

export interface DeliveriesPage extends PageRequest {
  /** Undefined selects all states. There is then only one page. */
  state?: Delivery["state"] | undefined;
}

/** The oldest pending delivery of a webhook, and its destination. */
export interface NextDelivery {
  n: number;
  webhook: string;
  url: string;
  template: WebhookTemplate;
  secret: string;
  body: string;
  tries: number;
  /** The message id, which is the same in each attempt. */
  id: string;
  nextTryWallMs: number;
}

export interface Heartbeat extends WebhookMessage {
  webhook: string;
}

export interface FailedTry {
  /** When to retry, or null after the last attempt. */
  nextTryWallMs: number | null;
  error: string;
  wallMs: number;
}

/** The deliveries that have not reached their webhook. */
export interface Backlog {
  pending: number;
  dead: number;
  oldestPendingWallMs: number | null;
}

interface DeliveryRow extends Record<string, SqlStorageValue> {
  n: number;
  event_id: number;
  type: string;
  state: string;
  tries: number;
  created_wall_ms: number;
  next_try_wall_ms: number | null;
  ended_wall_ms: number | null;
  last_error: string | null;
}

export class Outbox {
  readonly #sql: SqlStorage;
  readonly #webhooks: WebhookTable;
  #hasChanged = true;

  constructor(sql: SqlStorage, webhooks: WebhookTable) {
    this.#sql = sql;
    this.#webhooks = webhooks;
  }

  /** Whether a delivery may have become pending since the last call. If not, the pending ones need not be read. */
  takeChange(): boolean {
    const hadChanged = this.#hasChanged;
    this.#hasChanged = false;
    return hadChanged;
  }

  /** Adds a delivery for each webhook that receives this event. `findIncident` is called only if there is a webhook. */
  enqueue(
    { id, event, wallMs }: Pick<TimedWebhookInput, "id" | "event" | "wallMs">,
    findIncident?: () => TimedWebhookInput["incident"],
  ): void {
    const webhooks = this.#webhooks.list().filter(({ disabledWallMs }) => disabledWallMs === null);
    if (webhooks.length === 0) return;
    const { dataservice } = this.#sql
      .exec<{ dataservice: string }>("SELECT json_extract(body, '$.dataservice') AS dataservice FROM state")
      .one();
    const incident = findIncident?.();
    for (const webhook of webhooks) {
      const { body, outage } = composeDelivery(webhook, { id, event, dataservice, wallMs, incident });
      if (outage !== webhook.outage) this.#webhooks.setOutage(webhook.id, outage);
      if (body !== null) this.#add(webhook.id, { id, kind: event.kind, body, wallMs });
    }
  }

  /** Returns a message for each enabled webhook that gets heartbeats. */
  buildHeartbeats(dataservice: string, wallMs: number): Heartbeat[] {
    const body = heartbeatBody(dataservice);
    return this.#webhooks
      .list()
      .filter(({ template, disabledWallMs }) => template === "heartbeat" && disabledWallMs === null)
      .map(({ id, url, secret }) => ({ id: `msg_${id}_heartbeat_${wallMs}`, webhook: id, url, secret, body }));
  }

  /**
   * Stores a heartbeat only if its outcome differs from the last one's, because Cloudflare bills each written row. It
   * replaces the messages that have not arrived. `error` is null if the receiver accepted it. Spec: HOOK-5
   */
  recordHeartbeat({ webhook, body }: Heartbeat, error: string | null, wallMs: number): void {
    const undelivered = "FROM deliveries WHERE webhook = ? AND state IN ('pending', 'dead')";
    const [last] = this.#sql.exec<DeliveryRow>(`SELECT * ${undelivered}`, webhook).toArray();
    if (last ? last.state === "dead" && last.last_error === error : error === null) return;
    this.#hasChanged = true;
    this.#write(`DELETE ${undelivered}`, webhook);
    this.#write(
      "INSERT INTO deliveries (webhook, event_id, type, body, state, tries, created_wall_ms, ended_wall_ms, last_error) VALUES (?1, 0, 'heartbeat', ?2, ?3, 1, ?4, ?4, ?5)",
      webhook,
      body,
      error === null ? "delivered" : "dead",
      wallMs,
      error,
    );
    this.#trim(webhook, "delivered", DELIVERED_KEPT);
  }

  /**
   * Returns the next delivery of each webhook. That is normally its oldest pending one. A delivery that has failed
   * `ORDERED_TRIES` times no longer blocks newer ones, and is chosen only when its own retry is due first.
   */
  nextDeliveries(wallMs: number): NextDelivery[] {
    return this.#sql
      .exec<Record<string, SqlStorageValue> & NextDelivery>(
        `SELECT d.n, d.webhook, w.url, w.template, w.secret, d.body, d.tries, d.next_try_wall_ms AS nextTryWallMs,
           'msg_' || d.webhook || '_' || d.n || d.id_suffix AS id
           FROM webhooks w JOIN deliveries d ON d.n =
             (SELECT n FROM deliveries WHERE webhook = w.id AND state = 'pending' AND n <= coalesce(
                (SELECT n FROM deliveries WHERE webhook = w.id AND state = 'pending'
                    AND (tries < ?1 OR w.template <> 'standard') ORDER BY n LIMIT 1), ${Number.MAX_SAFE_INTEGER})
               ORDER BY max(next_try_wall_ms, ?2), n LIMIT 1)
          ORDER BY d.next_try_wall_ms, d.n`,
        ORDERED_TRIES,
        wallMs,
      )
      .toArray();
  }

  /** Makes every pending delivery due now that is scheduled for after `beyondMs`. */
  bringForward(beyondMs: number, wallMs: number): void {
    const late = "state = 'pending' AND next_try_wall_ms > ?";
    const { count } = this.#sql
      .exec<{ count: number }>(`SELECT count(*) AS count FROM deliveries WHERE ${late}`, beyondMs)
      .one();
    if (count > 0) this.#write(`UPDATE deliveries SET next_try_wall_ms = ? WHERE ${late}`, wallMs, beyondMs);
  }

  markDelivered({ n, webhook, tries }: NextDelivery, wallMs: number): void {
    this.#hasChanged = true;
    // The receiver works again, so the deliveries that had stopped blocking the queue are retried now.
    if (tries > 0) this.#makeDue(webhook, wallMs);
    this.#write(
      "UPDATE deliveries SET state = 'delivered', tries = tries + 1, next_try_wall_ms = NULL, ended_wall_ms = ? WHERE n = ?",
      wallMs,
      n,
    );
    this.#trim(webhook, "delivered", DELIVERED_KEPT);
  }

  markFailed({ n, webhook }: NextDelivery, { nextTryWallMs, error, wallMs }: FailedTry): void {
    this.#hasChanged = true;
    const isDead = nextTryWallMs === null;
    this.#write(
      "UPDATE deliveries SET state = ?, tries = tries + 1, next_try_wall_ms = ?, ended_wall_ms = ?, last_error = ? WHERE n = ?",
      isDead ? "dead" : "pending",
      nextTryWallMs,
      isDead ? wallMs : null,
      error,
      n,
    );
    if (isDead) this.#trim(webhook, "dead", DEAD_KEPT);
  }

  /** Makes a dead delivery pending again, with the full number of tries. */
  retry(n: number, wallMs: number): void {
    this.#hasChanged = true;
    this.#write(
      "UPDATE deliveries SET state = 'pending', tries = 0, next_try_wall_ms = ?, ended_wall_ms = NULL WHERE n = ?",
      wallMs,
      n,
    );
  }

  /** Makes all dead deliveries of a webhook pending again, and returns their number. */
  retryAll(webhook: string, wallMs: number): number {
    this.#hasChanged = true;
    return this.#sql
      .exec(
        "UPDATE deliveries SET state = 'pending', tries = 0, next_try_wall_ms = ?, ended_wall_ms = NULL WHERE webhook = ? AND state = 'dead' RETURNING n",
        wallMs,
        webhook,
      )
      .toArray().length;
  }

  /** Marks all pending deliveries of a webhook as dead. */
  giveUp(webhook: string, why: string, wallMs: number): void {
    this.#write(
      "UPDATE deliveries SET state = 'dead', next_try_wall_ms = NULL, ended_wall_ms = ?, last_error = ? WHERE webhook = ? AND state = 'pending'",
      wallMs,
      why,
      webhook,
    );
    this.#trim(webhook, "dead", DEAD_KEPT);
  }

  /** Whether the receiver has accepted this event. It is false for deliveries that are no longer kept. */
  hasDelivered(webhook: string, event: number): boolean {
    const query = "SELECT 1 FROM deliveries WHERE webhook = ? AND state = 'delivered' AND event_id = ?";
    return this.#sql.exec(query, webhook, event).toArray().length > 0;
  }

  delivery(webhook: string, n: number): Delivery | null {
    const [row] = this.#sql
      .exec<DeliveryRow>("SELECT * FROM deliveries WHERE n = ? AND webhook = ?", n, webhook)
      .toArray();
    return row ? rowToDelivery(row) : null;
  }

  /** Returns a page of the deliveries in one state, or the first page of each state. */
  deliveries(webhook: string, { state: wanted, cursor, limit }: DeliveriesPage): Deliveries {
    const pages = STATES.filter((state) => wanted === undefined || state === wanted).map((state) => {
      const rows = this.#listPage(webhook, state, { cursor: wanted && cursor, limit: limit + 1 });
      return [state, buildPage(rows, limit, ({ n }) => n)] as const;
    });
    const lists = Object.fromEntries(pages.map(([state, { page }]) => [state, page]));
    const next = wanted === undefined ? null : (pages[0]?.[1].next ?? null);
    return { pending: [], delivered: [], dead: [], ...lists, next };
  }

  #listPage(webhook: string, state: Delivery["state"], { cursor, limit }: PageRequest): Delivery[] {
    const isOldestFirst = state === "pending";
    return this.#sql
      .exec<DeliveryRow>(
        `SELECT * FROM deliveries WHERE webhook = ? AND state = ? AND n ${isOldestFirst ? ">" : "<"} ?
          ORDER BY n ${isOldestFirst ? "ASC" : "DESC"} LIMIT ?`,
        webhook,
        state,
        cursor ?? (isOldestFirst ? 0 : Number.MAX_SAFE_INTEGER),
        limit,
      )
      .toArray()
      .map(rowToDelivery);
  }

  backlog(): Backlog {
    return this.#sql
      .exec<Record<string, SqlStorageValue> & Backlog>(
        `SELECT count(*) FILTER (WHERE state = 'pending') AS pending, count(*) FILTER (WHERE state = 'dead') AS dead,
           min(created_wall_ms) FILTER (WHERE state = 'pending') AS oldestPendingWallMs FROM deliveries
          WHERE webhook IN (SELECT id FROM webhooks) AND state IN ('pending', 'dead')`,
      )
      .one();
  }

  #add(webhook: string, event: { id: number; kind: string; body: string; wallMs: number }): void {
    this.#hasChanged = true;
    this.#write(
      "INSERT INTO deliveries (webhook, event_id, type, body, state, tries, created_wall_ms, next_try_wall_ms, id_suffix) VALUES (?, ?, ?, ?, 'pending', 0, ?, ?, ?)",
      webhook,
      event.id,
      event.kind,
      event.body,
      event.wallMs,
      event.wallMs,
      // After a restore of the storage the delivery numbers repeat. Without this suffix, receivers would take new
      // events for duplicates.
      `_${event.wallMs}`,
    );
    if (event.id % PENDING_BATCH !== 0) return;
    this.#write(
      `UPDATE deliveries SET state = 'dead', next_try_wall_ms = NULL, ended_wall_ms = ?4, last_error = 'too many were pending'
        WHERE ${BEYOND_THE_NEWEST}`,
      webhook,
      "pending",
      PENDING_KEPT,
      event.wallMs,
    );
    this.#trim(webhook, "dead", DEAD_KEPT);
  }

  #makeDue(webhook: string, wallMs: number): void {
    this.#write(
      "UPDATE deliveries SET next_try_wall_ms = ?1 WHERE webhook = ?2 AND state = 'pending' AND next_try_wall_ms > ?1",
      wallMs,
      webhook,
    );
  }

  /** Deletes the oldest deliveries of this state, so that `kept` are left. */
  #trim(webhook: string, state: Delivery["state"], kept: number): void {
    this.#write(`DELETE FROM deliveries WHERE ${BEYOND_THE_NEWEST}`, webhook, state, kept);
  }

  #write(statement: string, ...bindings: (string | number | null)[]): void {
    this.#sql.exec(statement, ...bindings);
  }
}

/** The deliveries of webhook `?1` in state `?2`, without the newest `?3` of them. */
const BEYOND_THE_NEWEST = `webhook = ?1 AND state = ?2 AND n <=
  (SELECT n FROM deliveries WHERE webhook = ?1 AND state = ?2 ORDER BY n DESC LIMIT 1 OFFSET ?3)`;

function rowToDelivery(row: DeliveryRow): Delivery {
  return {
    n: row.n,
    eventId: row.event_id,
    type: row.type,
    state: row.state as Delivery["state"],
    tries: row.tries,
    createdWallMs: row.created_wall_ms,
    nextTryWallMs: row.next_try_wall_ms,
    endedWallMs: row.ended_wall_ms,
    lastError: row.last_error,
  };
}
