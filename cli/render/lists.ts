/** Renders members, hosts, operations, tokens and webhooks, one line each. */
import { formatSecondsWithMillis } from "#shared/domain/durations.ts";
import type {
  DatasourceStatus,
  OperationStatus,
  TokenLine,
  Delivery,
  WebhookLine,
  Created,
} from "#shared/protocol/api.ts";
import { formatRequester } from "#shared/protocol/event-filter.ts";
import type { MemberConfiguration } from "#shared/protocol/hosts.ts";
import { formatTable } from "./columns.ts";
import { formatLogTime } from "./text.ts";
import { pluralize } from "#shared/domain/plural.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

type MemberSummary = Pick<DatasourceStatus, "member" | "manager" | "endpoint">;

/** `alpha/db1(ONLINE)/10.0.0.11:5432`; without the address until it is known. */
export function renderMember({ member, manager, endpoint }: MemberSummary, dataservice: string): string {
  const address = endpoint === null ? "" : `/${sanitize(endpoint.host)}:${endpoint.port}`;
  return `${dataservice}/${member}(${manager.state.toUpperCase()})${address}`;
}

/** `HOST db1/10.0.0.11: ALIVE` */
export function renderPing({ member, manager, endpoint }: MemberSummary): string {
  const address = endpoint === null ? "" : `/${sanitize(endpoint.host)}`;
  return `HOST ${member}${address}: ${manager.state === "online" ? "ALIVE" : "NOT REACHABLE"}`;
}

/** `db2 priority 100`, `db4 priority 50 never-primary` */
export function renderConfiguration({ name, priority, neverPrimary }: MemberConfiguration): string {
  return [sanitize(name), "priority", String(priority), ...(neverPrimary ? ["never-primary"] : [])].join(" ");
}

export function renderHostAdded(name: string): string {
  return `${sanitize(name)} added. The token of its agent is shown this once:\n`;
}

/**
 * `7 failover automatic succeeded 2025-01-27 13:51:23.042 UTC (0.412 s)`. If an operator started it, the line ends in
 * `by NAME`.
 */
export function renderOperation(operation: OperationStatus): string {
  const { op, command, requestedBy, state, code, startedWallMs, endedWallMs, by } = operation;
  const took = endedWallMs === null ? "" : ` (${formatSecondsWithMillis(endedWallMs - startedWallMs)})`;
  const requester = by === undefined ? "" : ` by ${sanitize(formatRequester(by))}`;
  return `${op} ${sanitize(command)} ${requestedBy} ${state}${code ? `(${sanitize(code)})` : ""} ${formatLogTime(startedWallMs)}${took}${requester}`;
}

/** Renders the operation's line with its transcript below it. Ends in a newline. */
export function renderOperationDetails(operation: OperationStatus): string {
  return [renderOperation(operation), ...operation.transcript.map((line) => `  ${sanitize(line)}`)]
    .map((line) => `${line}\n`)
    .join("");
}

/**
 * `k1 agent db1 2025-01-27 13:51:23.042 UTC`. The third field is the host for an agent's token, and the label for any
 * other.
 */
export function renderToken({ id, kind, host, label, createdWallMs, expiresWallMs }: TokenLine): string {
  const expiry = expiresWallMs === undefined ? [] : ["expires", formatLogTime(expiresWallMs)];
  return [sanitize(id), kind, sanitize(host ?? label ?? "-"), formatLogTime(createdWallMs), ...expiry].join(" ");
}

/**
 * `w1 https://example.com/hook all 2025-01-27 13:51:23.042 UTC`. The third field is the event kinds, or the template if
 * it is not the standard one.
 */
export function renderWebhook({ id, url, events, createdWallMs, template, disabledWallMs }: WebhookLine): string {
  const content = template === "standard" ? (events?.join(",") ?? "all") : template;
  const disabled = disabledWallMs === null ? [] : [`DISABLED since ${formatLogTime(disabledWallMs)}`];
  return [sanitize(id), sanitize(url), sanitize(content), formatLogTime(createdWallMs), ...disabled].join(" ");
}

/** `17 failover-completed dead 2025-01-27 13:51:23.042 UTC (83 tries: answered 500)` */
export function renderDelivery({ n, type, state, createdWallMs, tries, lastError }: Delivery): string {
  const errorNote =
    state === "delivered" || lastError === null ? "" : ` (${pluralize(tries, "try", "tries")}: ${sanitize(lastError)})`;
  return `${n} ${sanitize(type)} ${state} ${formatLogTime(createdWallMs)}${errorNote}`;
}

/** Lists each host with its token. The tokens are never shown again. */
export function renderCreated(created: Created): string {
  const rows = created.tokens.map(({ host, token }) => [host, token]);
  return [
    `DataService '${created.name}' created`,
    "",
    "These tokens are shown once. Give each host's agent its own:",
    ...formatTable(rows, { indent: "  " }),
    "",
  ].join("\n");
}
