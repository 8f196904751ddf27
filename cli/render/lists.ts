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
import { personOf } from "#shared/protocol/event-filter.ts";
import type { MemberConfiguration } from "#shared/protocol/hosts.ts";
import { formatTable } from "./columns.ts";
import { plain, logTime } from "./text.ts";
import { counted } from "#shared/domain/plural.ts";

type Member = Pick<DatasourceStatus, "member" | "manager" | "endpoint">;

/** `alpha/db1(ONLINE)/10.0.0.11:5432`; without the address until it is known. */
export function renderMember({ member, manager, endpoint }: Member, dataservice: string): string {
  const address = endpoint === null ? "" : `/${plain(endpoint.host)}:${endpoint.port}`;
  return `${dataservice}/${member}(${manager.state.toUpperCase()})${address}`;
}

/** `HOST db1/10.0.0.11: ALIVE` */
export function renderPing({ member, manager, endpoint }: Member): string {
  const address = endpoint === null ? "" : `/${plain(endpoint.host)}`;
  return `HOST ${member}${address}: ${manager.state === "online" ? "ALIVE" : "NOT REACHABLE"}`;
}

/** `db2 priority 100`, `db4 priority 50 never-primary` */
export function renderConfiguration({ name, priority, neverPrimary }: MemberConfiguration): string {
  return [plain(name), "priority", String(priority), ...(neverPrimary ? ["never-primary"] : [])].join(" ");
}

export function renderHostAdded(name: string): string {
  return `${plain(name)} added. The token of its agent is shown this once:\n`;
}

/**
 * `7 failover automatic succeeded 2025-01-27 13:51:23.042 UTC (0.412 s)`. If an operator started it, the line ends in
 * `by NAME`.
 */
export function renderOperation(operation: OperationStatus): string {
  const { op, kind, command = kind, requestedBy, state, code, startedWallMs, endedWallMs, by } = operation;
  const took = endedWallMs === null ? "" : ` (${formatSecondsWithMillis(endedWallMs - startedWallMs)})`;
  const asker = by === undefined ? "" : ` by ${plain(personOf(by))}`;
  return `${op} ${plain(command)} ${requestedBy} ${state}${code ? `(${plain(code)})` : ""} ${logTime(startedWallMs)}${took}${asker}`;
}

/** Renders the operation's line with its transcript below it. Ends in a newline. */
export function renderOperationWhole(operation: OperationStatus): string {
  return [renderOperation(operation), ...operation.transcript.map((line) => `  ${plain(line)}`)]
    .map((line) => `${line}\n`)
    .join("");
}

/**
 * `k1 agent db1 2025-01-27 13:51:23.042 UTC`. The third field is the host for an agent's token, and the label for any
 * other.
 */
export function renderToken({ id, kind, host, label, createdWallMs, expiresWallMs }: TokenLine): string {
  const expiry = expiresWallMs === undefined ? [] : ["expires", logTime(expiresWallMs)];
  return [plain(id), kind, plain(host ?? label ?? "-"), logTime(createdWallMs), ...expiry].join(" ");
}

/**
 * `w1 https://example.com/hook all 2025-01-27 13:51:23.042 UTC`. The third field is the event kinds, or the template if
 * it is not the standard one.
 */
export function renderWebhook({
  id,
  url,
  events,
  createdWallMs,
  template = "standard",
  disabledWallMs = null,
}: WebhookLine): string {
  const content = template === "standard" ? (events?.join(",") ?? "all") : template;
  const disabled = disabledWallMs === null ? [] : [`DISABLED since ${logTime(disabledWallMs)}`];
  return [plain(id), plain(url), plain(content), logTime(createdWallMs), ...disabled].join(" ");
}

/** `17 failover-completed dead 2025-01-27 13:51:23.042 UTC (83 tries: answered 500)` */
export function renderDelivery({ n, type, state, createdWallMs, tries, lastError }: Delivery): string {
  const trouble =
    state === "delivered" || lastError === null ? "" : ` (${counted(tries, "try", "tries")}: ${plain(lastError)})`;
  return `${n} ${plain(type)} ${state} ${logTime(createdWallMs)}${trouble}`;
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
