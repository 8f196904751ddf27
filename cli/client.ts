/**
 * The client of the coordinator's HTTP API. Every request has a timeout. An error response or a missing response
 * becomes a Failure with a remedy.
 */
import * as z from "zod";
import {
  zAccepted,
  zCreated,
  zDataservices,
  zDeliveries,
  zEvents,
  zOperation,
  zOperations,
  zRetried,
  zSettingsInForce,
  zShownLoss,
  UNCONFIRMED_HEADER,
  zStatus,
  zTokenCreated,
  zTokens,
  zWebhook,
  zWebhookCreated,
  zWebhooks,
} from "#shared/protocol/api.ts";
import type {
  Created,
  Deliveries,
  Events,
  OperationStatus,
  SettingsChange,
  SettingsInForce,
  Status,
  TokenCreated,
  TokenLine,
  TokenSpec,
  WebhookCreated,
  WebhookLine,
  WebhookSpec,
  zCreate,
  zOperatorCommand,
} from "#shared/protocol/api.ts";
import { ACCOUNT_LIMIT_REMEDY, accountLimitIn } from "#shared/domain/account-limit.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import {
  zConnectorOrder,
  zHostAdded,
  zHosts,
  zMemberConfiguration,
  type HostAdded,
  type Hosts,
  type MemberChange,
  type MemberConfiguration,
  type zMemberToAdd,
  type zSiteChange,
} from "#shared/protocol/hosts.ts";
import { zAuthorityCertificate, type AuthorityCertificate } from "#shared/protocol/certificates.ts";
import type { ConnectorOrder } from "#shared/domain/messages.ts";
import type { ProductionItem } from "#shared/domain/production.ts";
import { zProduction } from "#shared/protocol/production.ts";
import { zReadiness, type Readiness } from "#shared/protocol/readiness.ts";
import { type ToleranceView, zTolerance } from "#shared/protocol/tolerance.ts";
import { ERRORS, type ErrorCode } from "#shared/protocol/errors.ts";
import { isUnknownIssuer } from "#shared/net/certificates.ts";
import { ProxyError } from "#shared/net/dial.ts";
import { addressOf, wayTo, type Way } from "#shared/net/way.ts";
import { Failure, failure, REMEDIES } from "./failure.ts";
import { fetchDeciding } from "./reach.ts";
import type { Settings } from "./settings.ts";
import { type Config, zConfig } from "#shared/protocol/config.ts";
import type { ListedKind } from "#shared/domain/jobs.ts";
import {
  type Backup,
  type BackupList,
  JOB_LISTS,
  zBackup,
  zBackups,
  zVerifications,
} from "#shared/protocol/backups.ts";
import { type Differences, zDifferences } from "#shared/protocol/differences.ts";
import { type Incident, type Incidents, zIncident, zIncidents } from "#shared/protocol/incidents.ts";

/** The settings that a request needs. */
export type Access = Pick<Settings, "url" | "otherUrls" | "isPinned" | "token" | "ca" | "requestTimeoutMs">;

/** The request body that creates a dataservice. Fields with defaults may be left out. */
export type CreateRequest = z.input<typeof zCreate>;
/** A command as it is sent; `force` is false by default. */
export type CommandRequest = z.input<typeof zOperatorCommand>;

export type Client = ReturnType<typeof createClient>;

/** The most events that the coordinator returns at once. */
const EVENTS_PAGE = 1_000;

/**
 * Creates a client. `signal` aborts all pending requests. `onUnconfirmed` is called with the hosts that have not
 * confirmed a change.
 */
export function createClient(settings: Access, signal: AbortSignal, onUnconfirmed?: (hosts: string[]) => void) {
  const ask = (request: Request) => askJson(settings, signal, { ...request, onUnconfirmed });
  const get = (path: string) => ask({ method: "GET", path });
  const post = (path: string, body: unknown) => ask({ method: "POST", path, body });
  const remove = async (path: string) => void (await send(settings, signal, { method: "DELETE", path, onUnconfirmed }));
  const servicePath = (service: string) => `/v1/dataservices/${service}`;
  const webhookPath = (service: string, id: string) => `${servicePath(service)}/webhooks/${encodeURIComponent(id)}`;
  return {
    /** The names of all dataservices, for the administrator. */
    dataservices: async (): Promise<string[]> =>
      checked(zDataservices, await get("/v1/dataservices")).dataservices.map(({ name }) => name),
    status: async (service: string): Promise<Status> => checked(zStatus, await get(servicePath(service))),
    readiness: async (service: string): Promise<Readiness> =>
      checked(zReadiness, await get(`${servicePath(service)}/readiness`)),
    production: async (service: string): Promise<ProductionItem[]> =>
      checked(zProduction, await get(`${servicePath(service)}/production`)).items,
    monitorToken: async (): Promise<string> =>
      checked(zTokenCreated.pick({ token: true }), await post("/v1/monitor-token", {})).token,
    deleteDataservice: (service: string, isForced: boolean): Promise<void> =>
      remove(`${servicePath(service)}?confirm=${service}&force=${isForced}`),
    incidents: async (service: string): Promise<Incidents> =>
      checked(zIncidents, await get(`${servicePath(service)}/incidents`)),
    incident: async (service: string, id: number): Promise<Incident> =>
      checked(zIncident, await get(`${servicePath(service)}/incidents/${id}`)),
    differences: async (service: string): Promise<Differences> =>
      checked(zDifferences, await get(`${servicePath(service)}/differences`)),
    /** Asks every host to run its checks again. `readiness` shows when they have reported. */
    requestChecks: async (service: string): Promise<void> => void (await post(`${servicePath(service)}/checks`, {})),
    /**
     * Returns at most one page of the events after number `after`. `last` is the number of the newest event in the log.
     */
    events: async (service: string, after: number): Promise<Events> =>
      checked(zEvents, await get(`${servicePath(service)}/events?after=${after}&limit=${EVENTS_PAGE}`)),
    /** Returns the latest 100 operations, newest first. */
    operations: async (service: string): Promise<OperationStatus[]> =>
      checked(zOperations, await get(`${servicePath(service)}/operations`)).operations,
    allOperations: (service: string): Promise<OperationStatus[]> =>
      allPages(async (cursor) => {
        const page = checked(zOperations, await get(`${servicePath(service)}/operations${cursor && `?${cursor}`}`));
        return [page.operations, page.next];
      }),
    /**
     * With `waitMs`, the coordinator responds when the operation has ended or that time has passed. An older
     * coordinator responds at once.
     */
    operation: async (service: string, op: number, waitMs?: number): Promise<OperationStatus> =>
      checked(zOperation, await get(`${servicePath(service)}/operations/${op}${waitMs ? `?waitMs=${waitMs}` : ""}`)),
    /** Sends a command, and returns the operation that carries it out. */
    command: async (service: string, command: CommandRequest): Promise<OperationStatus> =>
      checked(zAccepted, await post(`${servicePath(service)}/commands`, command)).operation,
    create: async (dataservice: CreateRequest): Promise<Created> =>
      checked(zCreated, await post("/v1/dataservices", dataservice)),
    settings: async (service: string): Promise<SettingsInForce> =>
      checked(zSettingsInForce, await get(`${servicePath(service)}/settings`)),
    tolerance: async (service: string): Promise<ToleranceView> =>
      checked(zTolerance, await get(`${servicePath(service)}/tolerance`)),
    /** Returns all settings as they are after the change. */
    changeSettings: async (service: string, change: SettingsChange): Promise<SettingsInForce> =>
      checked(zSettingsInForce, await ask({ method: "PATCH", path: `${servicePath(service)}/settings`, body: change })),
    /** Returns the backups, newest first. */
    backups: async (service: string): Promise<Backup[]> =>
      checked(zBackups, await get(`${servicePath(service)}/backups`)).backups,
    /** Returns the backups together with the times that can be recovered. */
    backupList: async (service: string): Promise<BackupList> =>
      checked(zBackups, await get(`${servicePath(service)}/backups`)),
    beginBackup: async (service: string, spec: { member?: string }): Promise<Backup> =>
      checked(zBackup, await post(`${servicePath(service)}/backups`, spec)),
    verifications: async (service: string): Promise<Backup[]> =>
      checked(zVerifications, await get(`${servicePath(service)}/verifications`)).verifications,
    beginJob: async (service: string, kind: ListedKind, spec: { member?: string }): Promise<Backup> =>
      checked(zBackup, await post(`${servicePath(service)}/${JOB_LISTS[kind]}`, spec)),
    cancelJob: async (service: string, kind: ListedKind): Promise<Backup> =>
      checked(zBackup, await post(`${servicePath(service)}/${JOB_LISTS[kind]}/cancel`, {})),
    config: async (service: string): Promise<Config> => checked(zConfig, await get(`${servicePath(service)}/config`)),
    hosts: async (service: string): Promise<Hosts> => checked(zHosts, await get(`${servicePath(service)}/hosts`)),
    /** The token of the new host's agent appears only in this response. */
    addMember: async (service: string, member: z.input<typeof zMemberToAdd>): Promise<HostAdded> =>
      checked(zHostAdded, await post(`${servicePath(service)}/members`, member)),
    changeMember: async (service: string, member: string, change: MemberChange): Promise<MemberConfiguration> =>
      checked(
        zMemberConfiguration,
        await ask({ method: "PATCH", path: `${servicePath(service)}/members/${member}`, body: change }),
      ),
    replaceMember: async (service: string, host: string, force: boolean): Promise<HostAdded> =>
      checked(zHostAdded, await post(`${servicePath(service)}/members/${host}/replace`, { force })),
    removeMember: (service: string, member: string, isForced: boolean): Promise<void> =>
      remove(`${servicePath(service)}/members/${member}${isForced ? "?force=true" : ""}`),
    changeSite: async (service: string, change: z.input<typeof zSiteChange>): Promise<void> =>
      void (await ask({ method: "PATCH", path: `${servicePath(service)}/sites`, body: change })),
    addRouter: async (service: string, host: string, site?: string): Promise<HostAdded> =>
      checked(zHostAdded, await post(`${servicePath(service)}/routers`, { name: host, site })),
    removeRouter: (service: string, host: string): Promise<void> => remove(`${servicePath(service)}/routers/${host}`),
    orderConnector: async (service: string, host: string, order: ConnectorOrder): Promise<void> =>
      void checked(
        zConnectorOrder,
        await ask({ method: "PATCH", path: `${servicePath(service)}/routers/${host}`, body: { order } }),
      ),
    /** The CA that signs the connectors' certificates. */
    authority: async (service: string): Promise<AuthorityCertificate> =>
      checked(zAuthorityCertificate, await get(`${servicePath(service)}/ca`)),
    tokens: async (service: string): Promise<TokenLine[]> =>
      checked(zTokens, await get(`${servicePath(service)}/tokens`)).tokens,
    /** The token itself appears only in this response. */
    createToken: async (service: string, token: TokenSpec): Promise<TokenCreated> =>
      checked(zTokenCreated, await post(`${servicePath(service)}/tokens`, token)),
    revokeToken: (service: string, id: string): Promise<void> =>
      remove(`${servicePath(service)}/tokens/${encodeURIComponent(id)}`),
    webhooks: async (service: string): Promise<WebhookLine[]> =>
      checked(zWebhooks, await get(`${servicePath(service)}/webhooks`)).webhooks,
    /** The signing secret appears only in this response. */
    createWebhook: async (service: string, webhook: WebhookSpec): Promise<WebhookCreated> =>
      checked(zWebhookCreated, await post(`${servicePath(service)}/webhooks`, webhook)),
    deleteWebhook: (service: string, id: string): Promise<void> => remove(webhookPath(service, id)),
    enableWebhook: async (service: string, id: string): Promise<WebhookLine> =>
      checked(zWebhook, await post(`${webhookPath(service, id)}/enable`, {})),
    deliveries: async (service: string, webhook: string): Promise<Deliveries> => {
      const list = (state: "pending" | "delivered" | "dead") =>
        allPages(async (cursor) => {
          const path = `${webhookPath(service, webhook)}/deliveries?state=${state}${cursor && `&${cursor}`}`;
          const page = checked(zDeliveries, await get(path));
          return [page[state], page.next];
        });
      return { pending: await list("pending"), delivered: await list("delivered"), dead: await list("dead") };
    },
    /** Retries dead delivery `n`, or all dead deliveries if `n` is null. Returns how many were retried. */
    retryDeliveries: async (service: string, webhook: string, n: number | null): Promise<number> => {
      if (n === null) return checked(zRetried, await post(`${webhookPath(service, webhook)}/retry`, {})).retried;
      await post(`${webhookPath(service, webhook)}/deliveries/${n}/retry`, {});
      return 1;
    },
  };
}

/**
 * Reads all pages of a list. `fetchPage` receives the query string for one page, and returns that page and its `next`
 * cursor.
 */
async function allPages<T>(ask: (cursor: string) => Promise<[T[], number | null | undefined]>): Promise<T[]> {
  const all: T[] = [];
  let cursor = "";
  for (;;) {
    const [page, next] = await ask(cursor);
    all.push(...page);
    if (typeof next !== "number") return all;
    cursor = `cursor=${next}`;
  }
}

interface Request {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  body?: unknown;
  onUnconfirmed?: ((hosts: string[]) => void) | undefined;
}

/** Returns the route to the configured coordinator. Throws a Failure if no URL is configured. */
export function wayOf({ url, ca }: Pick<Access, "url" | "ca">): Way {
  if (url) return wayTo(url, { ca });
  throw failure(
    "invalid-configuration",
    "no coordinator is named",
    "give --url, REX_URL, or url in ~/.config/rex.toml",
  );
}

export async function askJson(settings: Access, signal: AbortSignal, request: Request): Promise<unknown> {
  return parseJson(await send(settings, signal, request), addressOf(wayOf(settings).url));
}

/** Sends one request and returns the body of a successful response. Throws a Failure in every other case. */
async function send(settings: Access, signal: AbortSignal, request: Request): Promise<string> {
  const way = wayOf(settings);
  const { url } = way;
  const deadline = AbortSignal.timeout(settings.requestTimeoutMs);
  try {
    const response = await fetchDeciding(settings, way, request.path, {
      method: request.method,
      headers: headersFor(settings.token, request),
      body: request.body === undefined ? null : JSON.stringify(request.body),
      redirect: "error",
      signal: AbortSignal.any([signal, deadline]),
    });
    const text = await response.text();
    if (!response.ok) throw refusal(response.status, text, url);
    const unconfirmed = response.headers.get(UNCONFIRMED_HEADER);
    if (unconfirmed !== null) request.onUnconfirmed?.(unconfirmed.split(", "));
    return text;
  } catch (error) {
    throw error instanceof Failure
      ? error
      : silence(error, { settings, request, url, isInterrupted: signal.aborted, isLate: deadline.aborted });
  }
}

export function headersFor(token: string | null, request: Request): Record<string, string> {
  return {
    accept: "application/json",
    "user-agent": USER_AGENT.console,
    ...(request.body === undefined ? {} : { "content-type": "application/json" }),
    ...(token === null ? {} : { authorization: `Bearer ${token}` }),
  };
}

/** Converts an error response to a Failure. */
export function refusal(status: number, text: string, url: URL): Failure {
  const problem = zProblem.safeParse(jsonOrNull(text));
  if (!problem.success) {
    const limit = accountLimitIn(text);
    if (limit !== null) {
      const detail = `${addressOf(url)} is blocked: ${limit}`;
      return new Failure({
        code: "coordinator-unavailable",
        detail,
        remedy: `${ACCOUNT_LIMIT_REMEDY}. ${IN_AN_OUTAGE}`,
        retryable: true,
      });
    }
    return new Failure({
      code: "unexpected-answer",
      detail: `${addressOf(url)} answered with status ${status} and no problem details`,
      remedy:
        status >= 500
          ? `try again; see the coordinator's log. ${IN_AN_OUTAGE}`
          : "check --url: it must be a coordinator's address",
      retryable: status >= 500,
    });
  }
  const { code, detail, retryable, loss } = problem.data;
  const isKnown = Object.hasOwn(ERRORS, code);
  return new Failure({
    code: isKnown ? (code as ErrorCode) : "unexpected-answer",
    detail: isKnown ? detail : `${code}: ${detail}`,
    remedy: isKnown ? remedyFor(code as ErrorCode, detail) : "upgrade rex: this version does not know the error code",
    retryable,
    ...(loss && { loss }),
  });
}

/**
 * If the detail already quotes a command, it is more specific than the code's general remedy, so that remedy is left
 * out.
 */
function remedyFor(code: ErrorCode, detail: string): string {
  return detail.includes("`") ? "" : REMEDIES[code];
}

const zProblem = z.object({
  code: z.string(),
  detail: z.string(),
  retryable: z.boolean(),
  loss: zShownLoss.optional(),
});

interface Silence {
  settings: Access;
  request: Request;
  url: URL;
  isInterrupted: boolean;
  isLate: boolean;
}

/** With these error codes, the request has certainly not reached the coordinator. */
const NOT_SENT: ReadonlySet<string> = new Set([
  "ECONNREFUSED",
  "ENOTFOUND",
  "EAI_AGAIN",
  "EHOSTUNREACH",
  "ENETUNREACH",
]);

/** Builds the Failure for a request that got no response. The coordinator may still have carried out such a command. */
export function silence(error: unknown, { settings, request, url, isInterrupted, isLate }: Silence): Failure {
  const cause = causeOf(error);
  const maybe =
    request.method === "GET" || NOT_SENT.has(cause)
      ? ""
      : "; the command may still have been carried out: check before you repeat it";
  if (isInterrupted) {
    return failure("interrupted", `interrupted while asking ${addressOf(url)}`, maybe.slice(2));
  }
  if (isLate) {
    return new Failure({
      code: "timed-out",
      detail: `${addressOf(url)} did not answer within ${settings.requestTimeoutMs / 1_000} s`,
      remedy: `try again, or raise --timeout${maybe}. ${IN_AN_OUTAGE}`,
      retryable: true,
    });
  }
  const early = beforeSending(error, cause);
  if (early) return new Failure({ code: "unreachable", ...early, detail: `${addressOf(url)} ${early.detail}` });
  return new Failure({
    code: "unreachable",
    detail: `${addressOf(url)} cannot be reached (${cause})`,
    remedy: `check --url, the network and that the coordinator runs${maybe}. ${IN_AN_OUTAGE}`,
    retryable: true,
  });
}

const IN_AN_OUTAGE = "If a member is down too, run `rex agent continue` on the primary's host";

/** Explains a proxy or certificate error, or returns null for any other. These occur before the request is sent. */
function beforeSending(error: unknown, cause: string): { detail: string; remedy: string; retryable: boolean } | null {
  if (error instanceof ProxyError) {
    const remedy = "check HTTPS_PROXY and NO_PROXY, and that the proxy allows CONNECT to this port";
    return { detail: `cannot be reached: ${error.message}`, remedy, retryable: true };
  }
  const distrusted = (what: string, remedy: string) => ({
    detail: `has a certificate ${what} (${cause})`,
    remedy,
    retryable: false,
  });
  if (isUnknownIssuer(cause)) {
    return distrusted(
      "of a CA that is not trusted here",
      "name that CA's certificate by --ca-file, REX_CA_FILE or ca_file; a coordinator's own is ca.pem in its data folder",
    );
  }
  if (cause === "ERR_TLS_CERT_ALTNAME_INVALID") {
    return distrusted(
      "for other names",
      "give --url one of them, or add this one: `rex coordinator setup --tls-name NAME`",
    );
  }
  if (cause.startsWith("CERT_")) return distrusted("that is not valid now", "check this host's clock, or renew it");
  return null;
}

/** Returns the system error code, which may be at the end of a chain of causes. */
function causeOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.cause !== undefined) return causeOf(error.cause);
  const { code } = error as NodeJS.ErrnoException;
  return code ?? error.message;
}

function parseJson(text: string, origin: string): unknown {
  const value = jsonOrNull(text);
  if (value === null) {
    throw failure(
      "unexpected-answer",
      `${origin} answered with something that is not JSON`,
      "check --url: it must be a coordinator's address",
    );
  }
  return value;
}

function jsonOrNull(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/**
 * Returns the value if it has the documented shape. Unknown fields are accepted, so that operators can use this console
 * with a newer coordinator.
 */
export function checked<S extends z.ZodType>(schema: S, value: unknown): z.output<S> {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const offence = result.error.issues.find(({ code }) => code !== "unrecognized_keys");
  if (!offence) return value as z.output<S>;
  const place = offence.path.join(".") || "the answer";
  throw failure(
    "unexpected-answer",
    `the coordinator's answer is not of the documented shape: ${place}: ${offence.message}`,
    "upgrade rex or the coordinator",
  );
}
