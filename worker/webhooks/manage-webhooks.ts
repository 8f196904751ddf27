/** Creating, disabling, enabling and deleting webhooks, listing their deliveries, and retrying dead ones. */
import { randomBytes } from "node:crypto";
import type { Deliveries, Delivery, Retried, WebhookCreated, WebhookLine, WebhookSpec } from "#shared/protocol/api.ts";
import { refuse, type RpcResult, type Refused, type ChangeContext } from "../rpc-result.ts";
import type { WebhookEvent } from "./notifications.ts";
import type { DeliveriesPage, Outbox } from "./outbox.ts";
import { refuseTemplate, inferTemplate } from "./templates.ts";
import { HIDDEN, refuseUrl } from "./url.ts";
import type { StoredWebhook, WebhookTable } from "./webhook-table.ts";

const MAX_WEBHOOKS = 20;

interface WebhookStore {
  webhooks: WebhookTable;
  outbox: Outbox;
  appendEvent: (event: WebhookEvent, wallMs: number) => void;
}

/**
 * Returns why this webhook is refused, or null if it is valid. `kinds` lists all event kinds that exist. Spec: HOOK-3
 */
export function refuseWebhook(
  spec: WebhookSpec,
  { allowInsecure, kinds }: { allowInsecure: boolean; kinds: readonly string[] },
): Refused | null {
  const refused = refuseUrl(spec.url, allowInsecure);
  if (refused !== null) return refuse("url-not-allowed", `url: ${refused}`);
  const unknown = spec.events?.find((kind) => !kinds.includes(kind));
  if (unknown === undefined) return refuseTemplate(spec);
  return refuse("invalid-request", `events: '${unknown}' is not a kind of event: use some of ${kinds.join(", ")}`);
}

/** Creates a webhook. Its first event is its own creation, if it receives events of that kind. */
export function createWebhook(
  { store, by, wallMs }: ChangeContext<WebhookStore>,
  spec: WebhookSpec,
): RpcResult<WebhookCreated> {
  if (store.webhooks.list().length >= MAX_WEBHOOKS) {
    return refuse("too-many-webhooks", `there are ${MAX_WEBHOOKS} webhooks already: delete one first`);
  }
  const webhook: StoredWebhook = {
    id: randomBytes(6).toString("hex"),
    url: spec.url,
    template: inferTemplate(spec),
    events: spec.events ?? null,
    secret: spec.secret ?? `whsec_${randomBytes(32).toString("base64")}`,
    routingKey: spec.routingKey ?? null,
    outage: null,
    createdWallMs: wallMs,
    disabledWallMs: null,
  };
  store.webhooks.add(webhook);
  store.appendEvent({ kind: "webhook-created", webhook: webhook.id, origin: getOrigin(webhook), by }, wallMs);
  return { ok: true, value: { ...toWebhookLine(webhook), secret: webhook.secret } };
}

/** Deletes a webhook and its pending deliveries. */
export function deleteWebhook({ store, by, wallMs }: ChangeContext<WebhookStore>, id: string): RpcResult<WebhookLine> {
  const webhook = find(store, id);
  if (!webhook) return unknownWebhook(id);
  store.webhooks.remove(id);
  store.appendEvent({ kind: "webhook-deleted", webhook: id, origin: getOrigin(webhook), by }, wallMs);
  return { ok: true, value: toWebhookLine(webhook) };
}

/**
 * Stops the deliveries of a webhook whose receiver wants no more messages. The pending ones are kept as dead.
 * Spec: HOOK-4
 */
export function disableWebhook(
  store: WebhookStore,
  id: string,
  { why, wallMs }: { why: string; wallMs: number },
): void {
  const webhook = find(store, id);
  if (!webhook) return;
  store.webhooks.setDisabled(id, wallMs);
  store.outbox.giveUp(id, `the webhook was disabled: its receiver ${why}`, wallMs);
  store.appendEvent({ kind: "webhook-disabled", webhook: id, origin: getOrigin(webhook), why }, wallMs);
}

/** Resumes the deliveries of a disabled webhook. The first event is `webhook-enabled`. */
export function enableWebhook({ store, by, wallMs }: ChangeContext<WebhookStore>, id: string): RpcResult<WebhookLine> {
  const webhook = find(store, id);
  if (!webhook) return unknownWebhook(id);
  if (webhook.disabledWallMs === null) return refuse("wrong-state", `webhook: '${id}' is not disabled`);
  store.webhooks.setDisabled(id, null);
  store.appendEvent({ kind: "webhook-enabled", webhook: id, origin: getOrigin(webhook), by }, wallMs);
  return { ok: true, value: toWebhookLine({ ...webhook, disabledWallMs: null }) };
}

/**
 * Lists a webhook's deliveries. Their errors can name the webhook's host, which is hidden unless `maySeeHost` is set.
 */
export function listDeliveries(
  store: WebhookStore,
  id: string,
  page: DeliveriesPage,
  maySeeHost: boolean,
): RpcResult<Deliveries> {
  const webhook = find(store, id);
  if (!webhook) return unknownWebhook(id);
  const all = store.outbox.deliveries(id, page);
  if (maySeeHost) return { ok: true, value: all };
  const { hostname } = new URL(webhook.url);
  const hide = (list: Delivery[]): Delivery[] =>
    list.map((each) => ({ ...each, lastError: each.lastError?.replaceAll(hostname, HIDDEN) ?? null }));
  return {
    ok: true,
    value: { ...all, pending: hide(all.pending), delivered: hide(all.delivered), dead: hide(all.dead) },
  };
}

/** Makes a dead delivery pending again. */
export function retryDelivery(
  { store, wallMs }: ChangeContext<WebhookStore>,
  id: string,
  n: number,
): RpcResult<Delivery> {
  const refused = refuseRetry(store, id);
  if (refused) return refused;
  const { outbox } = store;
  const delivery = outbox.delivery(id, n);
  if (!delivery) {
    return refuse("unknown-delivery", `delivery: ${n} does not belong to webhook '${id}', or is too old to be kept`);
  }
  if (delivery.state !== "dead") {
    return refuse("wrong-state", `delivery: ${n} is ${delivery.state}: only a dead one can be retried by hand`);
  }
  outbox.retry(n, wallMs);
  return { ok: true, value: { ...delivery, state: "pending", tries: 0, nextTryWallMs: wallMs, endedWallMs: null } };
}

/** Makes all dead deliveries of a webhook pending again. */
export function retryDeliveries({ store, wallMs }: ChangeContext<WebhookStore>, id: string): RpcResult<Retried> {
  return refuseRetry(store, id) ?? { ok: true, value: { retried: store.outbox.retryAll(id, wallMs) } };
}

function refuseRetry(store: WebhookStore, id: string): Refused | null {
  const webhook = find(store, id);
  if (!webhook) return unknownWebhook(id);
  if (webhook.disabledWallMs === null) return null;
  return refuse("wrong-state", `webhook: '${id}' is disabled, because its receiver answered 410: enable it first`);
}

/** The view of a webhook for callers that may manage webhooks. */
export function toWebhookLine({
  id,
  url,
  events,
  createdWallMs,
  template,
  disabledWallMs,
}: StoredWebhook): WebhookLine {
  return { id, url, events, createdWallMs, template, disabledWallMs };
}

/**
 * The view of a webhook for all other callers. The URL is hidden, because for many receivers its path is a secret, and
 * for some its host too.
 */
export function toRedactedWebhookLine(webhook: StoredWebhook): WebhookLine {
  return { ...toWebhookLine(webhook), url: HIDDEN };
}

function find(store: WebhookStore, id: string): StoredWebhook | null {
  return store.webhooks.list().find((webhook) => webhook.id === id) ?? null;
}

function unknownWebhook(id: string): Refused {
  return refuse("unknown-webhook", `webhook: '${id}' does not exist: list the webhooks`);
}

function getOrigin({ url }: StoredWebhook): string {
  return new URL(url).origin;
}
