/** Composes the body of a delivery in the format of its receiver. */
import type { WebhookSpec, WebhookTemplate } from "#shared/protocol/api.ts";
import { refuse, type Refused } from "../answer.ts";
import { newsOf, type Happening, type News, type Outage } from "./news.ts";
import type { StoredWebhook } from "./webhook-table.ts";

export interface TimedHappening extends Happening {
  wallMs: number;
}

/**
 * The body of a delivery, or null if this receiver does not get the event, and the outage that is open for this webhook
 * after the event.
 */
export interface Composed {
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
  const template = templateOf(spec);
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
export function templateOf({ url, template, routingKey }: WebhookSpec): WebhookTemplate {
  if (template !== undefined) return template;
  const address = URL.parse(url)?.href ?? "";
  if (routingKey !== undefined || PAGERDUTY_ADDRESS.test(address)) return "pagerduty";
  return SLACK_ADDRESS.test(address) ? "slack" : "standard";
}

export function compose(webhook: StoredWebhook, happening: TimedHappening): Composed {
  const { events, template, outage } = webhook;
  if (template === "standard") {
    const isWanted = events === null || events.includes(happening.event.kind);
    return { body: isWanted ? standardBody(happening) : null, outage };
  }
  if (isOwnCreation(webhook, happening)) return { body: firstBody(webhook, happening), outage };
  if (template === "heartbeat") return { body: null, outage };
  const [news, ongoing] = newsOf(happening, outage);
  const body =
    template === "pagerduty" ? pagerDutyBody(webhook, happening, news) : news && chatBody(template, news.text);
  return { body, outage: ongoing };
}

function isOwnCreation({ id }: StoredWebhook, { event }: TimedHappening): boolean {
  return event.kind === "webhook-created" && "webhook" in event && event.webhook === id;
}

/**
 * The first message shows at once whether the receiver accepts messages. For PagerDuty it is a `resolve`, which alerts
 * nobody.
 */
function firstBody({ template, routingKey }: StoredWebhook, { id, dataservice }: TimedHappening): string {
  if (template === "heartbeat") return heartbeatBody(dataservice);
  if (template !== "pagerduty")
    return chatBody(template, `Interrex reports failures and switches of ${dataservice} here.`);
  return JSON.stringify({ ...incidentOf(routingKey, dataservice, `outage/${id}`), event_action: "resolve" });
}

function standardBody({ event, wallMs, dataservice, incident }: TimedHappening): string {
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
  if (template === "slack") return JSON.stringify({ text: escaped(text) });
  // Unlike a TextBlock, a TextRun is not read as Markdown.
  const body = [{ type: "RichTextBlock", inlines: [{ type: "TextRun", text }] }];
  const content = { type: "AdaptiveCard", version: "1.2", body };
  return JSON.stringify({
    type: "message",
    attachments: [{ contentType: "application/vnd.microsoft.card.adaptive", contentUrl: null, content }],
  });
}

/** Slack interprets text between angle brackets as links and mentions. */
function escaped(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");
}

/**
 * Only critical notifications page people. Each cause is one PagerDuty incident, which is resolved when the cause is
 * gone.
 */
function pagerDutyBody(
  { routingKey }: StoredWebhook,
  { event, wallMs, dataservice }: TimedHappening,
  news: News | null,
): string | null {
  if (!news?.incident) return null;
  const { key, isOver } = news.incident;
  const incident = incidentOf(routingKey, dataservice, key);
  if (isOver) return JSON.stringify({ ...incident, event_action: "resolve" });
  return JSON.stringify({
    ...incident,
    event_action: "trigger",
    client: "Interrex",
    payload: {
      summary: printable(news.text).slice(0, SUMMARY_LENGTH),
      source: dataservice,
      severity: "critical",
      timestamp: new Date(wallMs).toISOString(),
      custom_details: event,
    },
  });
}

/** PagerDuty treats messages with the same `dedup_key` as one incident. */
function incidentOf(routingKey: string | null, dataservice: string, key: string): Record<string, string | null> {
  return { routing_key: routingKey, dedup_key: `interrex/${dataservice}/${key}` };
}
