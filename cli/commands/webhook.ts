import { mayBeTeams, TEAMS_ADVICE } from "#shared/domain/teams.ts";
import type { WebhookSpec, WebhookTemplate } from "#shared/protocol/api.ts";
import { failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderDelivery, renderWebhook } from "../render/lists.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { optionText, parseValue, parseId } from "./operands.ts";

const TEMPLATES = ["standard", "slack", "pagerduty", "teams", "heartbeat"] as const satisfies WebhookTemplate[];
const ACTIONS = ["create", "ls", "deliveries", "retry", "enable", "delete"];

/** Manages the webhooks of a dataservice. */
export const WEBHOOK: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "webhook",
  operands: "{create URL | ls | deliveries ID | retry ID [N] | enable ID | delete ID}",
  summary: "have events sent to an address of yours, to Slack, Teams or PagerDuty",
  details: [
    "Each event is sent at least once, with a Standard Webhooks signature.",
    "The secret that checks it is written to standard output, only once.",
    "deliveries  what was sent, is pending, or was given up after three days (dead)",
    "retry       sends dead deliveries again: all, or number N",
    "enable      after a receiver has answered 410, which disables its webhook",
    "Slack: give the address of an incoming webhook. It gets failures and switches as sentences.",
    "PagerDuty: give https://events.pagerduty.com/v2/enqueue and --routing-key. Each outage is one incident.",
    "Teams: give the address of a workflow, and --template teams.",
    "A dead man's switch: give its address, and --template heartbeat. It is called every minute while the coordinator works.",
  ],
  example: "webhook create https://example.com/hook --events failover-completed,failover-aborted",
  options: [
    { flags: "--events <kinds>", summary: "only these kinds, comma-separated, as `events` shows them (default all)" },
    { flags: "--routing-key <key>", summary: "the integration key of a PagerDuty service" },
    {
      flags: "--template <name>",
      summary: "standard, slack, pagerduty, teams or heartbeat, if the address does not show which",
    },
  ],
  complete: (before) => (before.length === 0 ? ACTIONS : []),
  run: (call, session) => {
    const [action, word, n, ...extra] = call.operands;
    if (action === "ls" && word === undefined) return list(session);
    if (action === "retry" && word !== undefined && extra.length === 0)
      return retry(
        session,
        parseId(word, "the webhook"),
        n === undefined ? null : parseValue("count", n, "the delivery"),
      );
    const handlers = { deliveries, enable, delete: remove };
    if (word !== undefined && n === undefined) {
      if (action === "create") return create(session, parseSpec(call, word));
      if (action === "deliveries" || action === "enable" || action === "delete")
        return handlers[action](session, parseId(word, "the webhook"));
    }
    throw usageFailure(`'${["webhook", ...call.operands].join(" ")}' is not understood`, formatUsage(WEBHOOK));
  },
};

function parseSpec(call: CommandCall, url: string): WebhookSpec {
  if (!URL.canParse(url))
    throw failure("usage", `the address is '${url}'`, "give one such as https://example.com/hook");
  const kinds = optionText(call, "events");
  const [template, routingKey] = [optionText(call, "template"), optionText(call, "routingKey")];
  return {
    url,
    ...(kinds === undefined ? {} : { events: kinds.split(",").map(parseKind) }),
    ...(template === undefined ? {} : { template: parseTemplate(template) }),
    ...(routingKey === undefined ? {} : { routingKey: routingKey.trim() }),
  };
}

function parseTemplate(text: string): WebhookTemplate {
  const found = TEMPLATES.find((template) => template === text.trim().toLowerCase());
  if (found) return found;
  throw failure("usage", `--template is '${text}'`, `give one of ${TEMPLATES.join(", ")}`);
}

function parseKind(text: string): string {
  const kind = text.trim();
  if (/^[a-z]+(-[a-z]+)*$/.test(kind)) return kind;
  throw failure(
    "usage",
    `a kind in --events is '${kind}'`,
    "give kinds as `events` shows them, such as primary-opened",
  );
}

async function create(session: Session, spec: WebhookSpec): Promise<void> {
  const request = getClient(session).createWebhook(requireService(session), spec);
  const created = await withProgress(session, "creating the webhook", request);
  if (session.json) return writeJson(session, created);
  // Only receivers of the standard template verify a signature, so the others need no secret.
  if (created.template !== "standard") {
    return session.screen.note(`Webhook ${created.id} created. See \`webhook deliveries ${created.id}\`.\n`);
  }
  session.screen.note(`Webhook ${created.id} created. Its secret is shown this once:\n`);
  session.screen.write(`${created.secret}\n`);
  if (mayBeTeams(spec.url)) session.screen.note(`${TEAMS_ADVICE}\n`);
}

async function list(session: Session): Promise<void> {
  const webhooks = await withProgress(
    session,
    "asking the coordinator",
    getClient(session).webhooks(requireService(session)),
  );
  if (session.json) return writeJson(session, { webhooks });
  session.screen.write(webhooks.map((webhook) => `${renderWebhook(webhook)}\n`).join(""));
}

async function deliveries(session: Session, id: string): Promise<void> {
  const request = getClient(session).deliveries(requireService(session), id);
  const found = await withProgress(session, "asking the coordinator", request);
  if (session.json) return writeJson(session, found);
  const all = [...found.delivered, ...found.dead, ...found.pending].toSorted((a, b) => a.n - b.n);
  session.screen.write(all.map((delivery) => `${renderDelivery(delivery)}\n`).join(""));
}

async function retry(session: Session, id: string, n: number | null): Promise<void> {
  const request = getClient(session).retryDeliveries(requireService(session), id, n);
  const retried = await withProgress(session, "asking the coordinator", request);
  if (session.json) return writeJson(session, { retried });
  session.screen.write(`${retried} ${retried === 1 ? "delivery is" : "deliveries are"} sent again\n`);
}

async function enable(session: Session, id: string): Promise<void> {
  const enabled = await withProgress(
    session,
    "enabling the webhook",
    getClient(session).enableWebhook(requireService(session), id),
  );
  if (session.json) return writeJson(session, enabled);
  session.screen.write(`Webhook ${id} enabled\n`);
}

async function remove(session: Session, id: string): Promise<void> {
  await withProgress(session, "deleting the webhook", getClient(session).deleteWebhook(requireService(session), id));
  if (session.json) return writeJson(session, { deleted: id });
  session.screen.write(`Webhook ${id} deleted\n`);
}
