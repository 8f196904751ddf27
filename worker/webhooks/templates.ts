/** Composes the body of a delivery in the format of its receiver. */
import type { WebhookSpec, WebhookTemplate } from "#shared/protocol/api.ts";
import { refuse, type Refused } from "../rpc-result.ts";
import { buildNotification, type WebhookInput, type WebhookNotification, type Outage } from "./notifications.ts";
import type { StoredWebhook } from "./webhook-table.ts";

export interface TimedWebhookInput extends WebhookInput {
  wallMs: number;
}

/**
 * The body of a delivery, or null if this receiver does not get the event, and the outage that is open for this webhook
 * after the event.
 */
export interface ComposedDelivery {
  body: string | null;
  outage: Outage | null;
}

/**
 * These URLs accept only their service's own format. Both services have other URLs, with other paths, that accept any
 * JSON.
 */
const SLACK_ADDRESS = /^https:\/\/hooks\.slack(-gov)?\.com\/services\//;
const PAGERDUTY_ADDRESS = /^https:\/\/events(\.eu)?\.pagerduty\.com\/v2\/enqueue/;
/** PagerDuty refuses longer summaries. */
const SUMMARY_LENGTH = 1_024;

/** Refuses a new webhook whose fields do not fit its template. Returns null if they do. */
export function refuseTemplate(spec: WebhookSpec): Refused | null {
  const template = inferTemplate(spec);
  if (template === "pagerduty" && spec.routingKey === undefined) {
    return refuse("invalid-request", "routingKey: it is missing: give the integration key of a PagerDuty service");
  }
  if (template !== "pagerduty" && spec.routingKey !== undefined) {
    return refuse("invalid-request", `routingKey: it means nothing with template '${template}': leave it out`);
  }
  if (template !== "standard" && spec.events !== undefined) {
    return refuse("invalid-request", `events: they are given by template '${template}': leave them out`);
  }
  return null;
}

/** Returns the template of a new webhook, which is inferred from its URL or routing key if none is given. */
export function inferTemplate({ url, template, routingKey }: WebhookSpec): WebhookTemplate {
  if (template !== undefined) return template;
  const address = URL.parse(url)?.href ?? "";
  if (routingKey !== undefined || PAGERDUTY_ADDRESS.test(address)) return "pagerduty";
  return SLACK_ADDRESS.test(address) ? "slack" : "standard";
}

export function composeDelivery(webhook: StoredWebhook, input: TimedWebhookInput): ComposedDelivery {
  const { events, template, outage } = webhook;
  if (template === "standard") {
    const isWanted = events === null || events.includes(input.event.kind);
    return { body: isWanted ? standardBody(input) : null, outage };
  }
  if (isOwnCreation(webhook, input)) return { body: firstBody(webhook, input), outage };
  if (template === "heartbeat") return { body: null, outage };
  const [notification, ongoing] = buildNotification(input, outage);
  const body =
    template === "pagerduty"
      ? pagerDutyBody(webhook, input, notification)
      : notification && chatBody(template, notification.text);
  return { body, outage: ongoing };
}

function isOwnCreation({ id }: StoredWebhook, { event }: TimedWebhookInput): boolean {
  return event.kind === "webhook-created" && "webhook" in event && event.webhook === id;
}

/**
 * The first message shows at once whether the receiver accepts messages. For PagerDuty it is a `resolve`, which alerts
 * nobody.
 */
function firstBody({ template, routingKey }: StoredWebhook, { id, dataservice }: TimedWebhookInput): string {
  if (template === "heartbeat") return heartbeatBody(dataservice);
  if (template !== "pagerduty")
    return chatBody(template, `Interrex reports failures and switches of ${dataservice} here.`);
  return JSON.stringify({ ...buildPagerDutyKeys(routingKey, dataservice, `outage/${id}`), event_action: "resolve" });
}

function standardBody({ event, wallMs, dataservice, incident }: TimedWebhookInput): string {
  const { kind, ...data } = event;
  return JSON.stringify({ type: kind, timestamp: new Date(wallMs).toISOString(), dataservice, data, incident });
}

export function heartbeatBody(dataservice: string): string {
  return JSON.stringify({ type: "heartbeat", dataservice });
}

/** Removes terminal escape sequences and other control characters, which a tool's error message can contain. */
function printable(text: string): string {
  return text.replaceAll(/(?=\p{Cc}\[)[^\t\n\r]\[[\d;?]*[A-Za-z]/gu, "").replaceAll(/[\p{Cc}\p{Cf}]+/gu, " ");
}

function chatBody(template: WebhookTemplate, message: string): string {
  const text = printable(message);
  if (template === "slack") return JSON.stringify({ text: escapeForSlack(text) });
  // Unlike a TextBlock, a TextRun is not read as Markdown.
  const body = [{ type: "RichTextBlock", inlines: [{ type: "TextRun", text }] }];
  const content = { type: "AdaptiveCard", version: "1.2", body };
  return JSON.stringify({
    type: "message",
    attachments: [{ contentType: "application/vnd.microsoft.card.adaptive", contentUrl: null, content }],
  });
}

/** Slack interprets text between angle brackets as links and mentions. */
function escapeForSlack(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");
}

/**
 * Only critical notifications page people. Each cause is one PagerDuty incident, which is resolved when the cause is
 * gone.
 */
function pagerDutyBody(
  { routingKey }: StoredWebhook,
  { event, wallMs, dataservice }: TimedWebhookInput,
  notification: WebhookNotification | null,
): string | null {
  if (!notification?.incident) return null;
  const { key, isOver } = notification.incident;
  const incident = buildPagerDutyKeys(routingKey, dataservice, key);
  if (isOver) return JSON.stringify({ ...incident, event_action: "resolve" });
  return JSON.stringify({
    ...incident,
    event_action: "trigger",
    client: "Interrex",
    payload: {
      summary: printable(notification.text).slice(0, SUMMARY_LENGTH),
      source: dataservice,
      severity: "critical",
      timestamp: new Date(wallMs).toISOString(),
      custom_details: event,
    },
  });
}

/** PagerDuty treats messages with the same `dedup_key` as one incident. */
function buildPagerDutyKeys(
  routingKey: string | null,
  dataservice: string,
  key: string,
): Record<string, string | null> {
  return { routing_key: routingKey, dedup_key: `interrex/${dataservice}/${key}` };
}
