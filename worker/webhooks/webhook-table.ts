/** The dataservice's webhooks, as rows of the object's database. */
import type { WebhookTemplate } from "#shared/protocol/api.ts";
import type { Outage } from "./notifications.ts";

export interface StoredWebhook {
  id: string;
  url: string;
  template: WebhookTemplate;
  /** The kinds of events to deliver; null for all. Only the template `standard` has a choice. */
  events: string[] | null;
  secret: string;
  /** The integration key of a PagerDuty service; null with other templates. */
  routingKey: string | null;
  /** The outage that was reported to the receiver and is not over yet. */
  outage: Outage | null;
  createdWallMs: number;
  /** When its deliveries were stopped; null while it is enabled. */
  disabledWallMs: number | null;
}

interface WebhookRow extends Record<string, SqlStorageValue> {
  id: string;
  url: string;
  template: string;
  events: string | null;
  secret: string;
  routing_key: string | null;
  outage: string | null;
  created_wall_ms: number;
  disabled_wall_ms: number | null;
}

export class WebhookTable {
  readonly #sql: SqlStorage;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  /** All of them, oldest first. */
  list(): StoredWebhook[] {
    return this.#sql
      .exec<WebhookRow>("SELECT * FROM webhooks ORDER BY created_wall_ms, id")
      .toArray()
      .map((row) => ({
        id: row.id,
        url: row.url,
        template: row.template as WebhookTemplate,
        events: row.events === null ? null : (JSON.parse(row.events) as string[]),
        secret: row.secret,
        routingKey: row.routing_key,
        outage: row.outage === null ? null : (JSON.parse(row.outage) as Outage),
        createdWallMs: row.created_wall_ms,
        disabledWallMs: row.disabled_wall_ms,
      }));
  }

  add(webhook: StoredWebhook): void {
    const { id, url, template, events, secret, routingKey, createdWallMs } = webhook;
    this.#sql.exec(
      "INSERT INTO webhooks (id, url, template, events, secret, routing_key, created_wall_ms) VALUES (?, ?, ?, ?, ?, ?, ?)",
      id,
      url,
      template,
      events && JSON.stringify(events),
      secret,
      routingKey,
      createdWallMs,
    );
  }

  setOutage(id: string, outage: Outage | null): void {
    this.#sql.exec("UPDATE webhooks SET outage = ? WHERE id = ?", outage && JSON.stringify(outage), id);
  }

  /** Stops or resumes its deliveries. */
  setDisabled(id: string, sinceWallMs: number | null): void {
    this.#sql.exec("UPDATE webhooks SET disabled_wall_ms = ?, outage = NULL WHERE id = ?", sinceWallMs, id);
  }

  /** Removes a webhook with all its deliveries, also those that are pending. */
  remove(id: string): void {
    this.#sql.exec("DELETE FROM webhooks WHERE id = ?", id);
    this.#sql.exec("DELETE FROM deliveries WHERE webhook = ?", id);
  }
}
