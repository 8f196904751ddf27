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
  type CommandRequest,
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
} from "#shared/protocol/api.ts";
import { explainCloudflareResponse, findNewNameRemedy, type ResponseHead } from "#shared/domain/cloudflare.ts";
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
import { formatBaseUrl, createHttpTarget, type HttpTarget } from "#shared/net/http-target.ts";
import { Failure, failure, REMEDIES } from "./failure.ts";
import { buildUnconfiguredFailure } from "./unconfigured.ts";
import { fetchFromActive } from "./active-coordinator.ts";
import type { ConsoleSettings } from "./settings.ts";
import { type Config, zConfig } from "#shared/protocol/config.ts";
import type { ListedJobKind } from "#shared/domain/jobs.ts";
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
export type ClientSettings = Pick<
  ConsoleSettings,
  "url" | "otherUrls" | "isPinned" | "token" | "ca" | "requestTimeoutMs"
>;

/** The request body that creates a dataservice. Fields with defaults may be left out. */
export type CreateRequest = z.input<typeof zCreate>;

export type Client = ReturnType<typeof createClient>;

/** The most events that the coordinator returns at once. */
const EVENTS_PAGE = 1_000;

/**
 * Creates a client. `signal` aborts all pending requests. `onUnconfirmed` is called with the hosts that have not
 * confirmed a change.
 */
export function createClient(settings: ClientSettings, signal: AbortSignal, onUnconfirmed?: (hosts: string[]) => void) {
  const call = (request: ApiRequest) => requestJson(settings, signal, { ...request, onUnconfirmed });
  const get = (path: string) => call({ method: "GET", path });
  const post = (path: string, body: unknown) => call({ method: "POST", path, body });
  const remove = async (path: string) => void (await send(settings, signal, { method: "DELETE", path, onUnconfirmed }));
  const servicePath = (service: string) => `/v1/dataservices/${service}`;
  const webhookPath = (service: string, id: string) => `${servicePath(service)}/webhooks/${encodeURIComponent(id)}`;
  return {
    /** The names of all dataservices, for the administrator. */
    dataservices: async (): Promise<string[]> =>
      validateResponse(zDataservices, await get("/v1/dataservices")).dataservices.map(({ name }) => name),
    status: async (service: string): Promise<Status> => validateResponse(zStatus, await get(servicePath(service))),
    readiness: async (service: string): Promise<Readiness> =>
      validateResponse(zReadiness, await get(`${servicePath(service)}/readiness`)),
    production: async (service: string): Promise<ProductionItem[]> =>
      validateResponse(zProduction, await get(`${servicePath(service)}/production`)).items,
    monitorToken: async (): Promise<string> =>
      validateResponse(zTokenCreated.pick({ token: true }), await post("/v1/monitor-token", {})).token,
    deleteDataservice: (service: string, isForced: boolean): Promise<void> =>
      remove(`${servicePath(service)}?confirm=${service}&force=${isForced}`),
    incidents: async (service: string): Promise<Incidents> =>
      validateResponse(zIncidents, await get(`${servicePath(service)}/incidents`)),
    incident: async (service: string, id: number): Promise<Incident> =>
      validateResponse(zIncident, await get(`${servicePath(service)}/incidents/${id}`)),
    differences: async (service: string): Promise<Differences> =>
      validateResponse(zDifferences, await get(`${servicePath(service)}/differences`)),
    /** Asks every host to run its checks again. `readiness` shows when they have reported. */
    requestChecks: async (service: string): Promise<void> => void (await post(`${servicePath(service)}/checks`, {})),
    /**
     * Returns at most one page of the events after number `after`. `last` is the number of the newest event in the log.
     */
    events: async (service: string, after: number): Promise<Events> =>
      validateResponse(zEvents, await get(`${servicePath(service)}/events?after=${after}&limit=${EVENTS_PAGE}`)),
    /** Returns the latest 100 operations, newest first. */
    operations: async (service: string): Promise<OperationStatus[]> =>
      validateResponse(zOperations, await get(`${servicePath(service)}/operations`)).operations,
    allOperations: (service: string): Promise<OperationStatus[]> =>
      fetchAllPages(async (cursor) => {
        const page = validateResponse(
          zOperations,
          await get(`${servicePath(service)}/operations${cursor && `?${cursor}`}`),
        );
        return [page.operations, page.next];
      }),
    /**
     * With `waitMs`, the coordinator responds when the operation has ended or that time has passed. An older
     * coordinator responds at once.
     */
    operation: async (service: string, op: number, waitMs?: number): Promise<OperationStatus> =>
      validateResponse(
        zOperation,
        await get(`${servicePath(service)}/operations/${op}${waitMs ? `?waitMs=${waitMs}` : ""}`),
      ),
    /** Sends a command, and returns the operation that carries it out. */
    command: async (service: string, command: CommandRequest): Promise<OperationStatus> =>
      validateResponse(zAccepted, await post(`${servicePath(service)}/commands`, command)).operation,
    create: async (dataservice: CreateRequest): Promise<Created> =>
      validateResponse(zCreated, await post("/v1/dataservices", dataservice)),
    settings: async (service: string): Promise<SettingsInForce> =>
      validateResponse(zSettingsInForce, await get(`${servicePath(service)}/settings`)),
    tolerance: async (service: string): Promise<ToleranceView> =>
      validateResponse(zTolerance, await get(`${servicePath(service)}/tolerance`)),
    /** Returns all settings as they are after the change. */
    changeSettings: async (service: string, change: SettingsChange): Promise<SettingsInForce> =>
      validateResponse(
        zSettingsInForce,
        await call({ method: "PATCH", path: `${servicePath(service)}/settings`, body: change }),
      ),
    /** Returns the backups, newest first. */
    backups: async (service: string): Promise<Backup[]> =>
      validateResponse(zBackups, await get(`${servicePath(service)}/backups`)).backups,
    /** Returns the backups, and the time ranges to which a point-in-time recovery is possible. */
    backupList: async (service: string): Promise<BackupList> =>
      validateResponse(zBackups, await get(`${servicePath(service)}/backups`)),
    beginBackup: async (service: string, spec: { member?: string }): Promise<Backup> =>
      validateResponse(zBackup, await post(`${servicePath(service)}/backups`, spec)),
    verifications: async (service: string): Promise<Backup[]> =>
      validateResponse(zVerifications, await get(`${servicePath(service)}/verifications`)).verifications,
    beginJob: async (service: string, kind: ListedJobKind, spec: { member?: string }): Promise<Backup> =>
      validateResponse(zBackup, await post(`${servicePath(service)}/${JOB_LISTS[kind]}`, spec)),
    cancelJob: async (service: string, kind: ListedJobKind): Promise<Backup> =>
      validateResponse(zBackup, await post(`${servicePath(service)}/${JOB_LISTS[kind]}/cancel`, {})),
    config: async (service: string): Promise<Config> =>
      validateResponse(zConfig, await get(`${servicePath(service)}/config`)),
    hosts: async (service: string): Promise<Hosts> =>
      validateResponse(zHosts, await get(`${servicePath(service)}/hosts`)),
    /** The token of the new host's agent appears only in this response. */
    addMember: async (service: string, member: z.input<typeof zMemberToAdd>): Promise<HostAdded> =>
      validateResponse(zHostAdded, await post(`${servicePath(service)}/members`, member)),
    changeMember: async (service: string, member: string, change: MemberChange): Promise<MemberConfiguration> =>
      validateResponse(
        zMemberConfiguration,
        await call({ method: "PATCH", path: `${servicePath(service)}/members/${member}`, body: change }),
      ),
    replaceMember: async (service: string, host: string, force: boolean): Promise<HostAdded> =>
      validateResponse(zHostAdded, await post(`${servicePath(service)}/members/${host}/replace`, { force })),
    removeMember: (service: string, member: string, isForced: boolean): Promise<void> =>
      remove(`${servicePath(service)}/members/${member}${isForced ? "?force=true" : ""}`),
    changeSite: async (service: string, change: z.input<typeof zSiteChange>): Promise<void> =>
      void (await call({ method: "PATCH", path: `${servicePath(service)}/sites`, body: change })),
    addRouter: async (service: string, host: string, site?: string): Promise<HostAdded> =>
      validateResponse(zHostAdded, await post(`${servicePath(service)}/routers`, { name: host, site })),
    removeRouter: (service: string, host: string): Promise<void> => remove(`${servicePath(service)}/routers/${host}`),
    orderConnector: async (service: string, host: string, order: ConnectorOrder): Promise<void> =>
      void validateResponse(
        zConnectorOrder,
        await call({ method: "PATCH", path: `${servicePath(service)}/routers/${host}`, body: { order } }),
      ),
    /** The CA that signs the connectors' certificates. */
    authority: async (service: string): Promise<AuthorityCertificate> =>
      validateResponse(zAuthorityCertificate, await get(`${servicePath(service)}/ca`)),
    tokens: async (service: string): Promise<TokenLine[]> =>
      validateResponse(zTokens, await get(`${servicePath(service)}/tokens`)).tokens,
    /** The token itself appears only in this response. */
    createToken: async (service: string, token: TokenSpec): Promise<TokenCreated> =>
      validateResponse(zTokenCreated, await post(`${servicePath(service)}/tokens`, token)),
    revokeToken: (service: string, id: string): Promise<void> =>
      remove(`${servicePath(service)}/tokens/${encodeURIComponent(id)}`),
    webhooks: async (service: string): Promise<WebhookLine[]> =>
      validateResponse(zWebhooks, await get(`${servicePath(service)}/webhooks`)).webhooks,
    /** The signing secret appears only in this response. */
    createWebhook: async (service: string, webhook: WebhookSpec): Promise<WebhookCreated> =>
      validateResponse(zWebhookCreated, await post(`${servicePath(service)}/webhooks`, webhook)),
    deleteWebhook: (service: string, id: string): Promise<void> => remove(webhookPath(service, id)),
    enableWebhook: async (service: string, id: string): Promise<WebhookLine> =>
      validateResponse(zWebhook, await post(`${webhookPath(service, id)}/enable`, {})),
    deliveries: async (service: string, webhook: string): Promise<Deliveries> => {
      const list = (state: "pending" | "delivered" | "dead") =>
        fetchAllPages(async (cursor) => {
          const path = `${webhookPath(service, webhook)}/deliveries?state=${state}${cursor && `&${cursor}`}`;
          const page = validateResponse(zDeliveries, await get(path));
          return [page[state], page.next];
        });
      return { pending: await list("pending"), delivered: await list("delivered"), dead: await list("dead") };
    },
    /**
     * Retries delivery `n`, which the coordinator had given up, or all such deliveries if `n` is null. Returns how many
     * were retried.
     */
    retryDeliveries: async (service: string, webhook: string, n: number | null): Promise<number> => {
      if (n === null)
        return validateResponse(zRetried, await post(`${webhookPath(service, webhook)}/retry`, {})).retried;
      await post(`${webhookPath(service, webhook)}/deliveries/${n}/retry`, {});
      return 1;
    },
  };
}

/**
 * Reads all pages of a list. `fetchPage` receives the query string for one page, and returns that page and its `next`
 * cursor.
 */
async function fetchAllPages<T>(
  fetchPage: (cursor: string) => Promise<[T[], number | null | undefined]>,
): Promise<T[]> {
  const all: T[] = [];
  let cursor = "";
  for (;;) {
    const [page, next] = await fetchPage(cursor);
    all.push(...page);
    if (typeof next !== "number") return all;
    cursor = `cursor=${next}`;
  }
}

interface ApiRequest {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  body?: unknown;
  onUnconfirmed?: ((hosts: string[]) => void) | undefined;
}

/** Returns the address and CA of the configured coordinator. Throws a Failure if no URL is configured. */
export function getConfiguredRoute({ url, ca }: Pick<ClientSettings, "url" | "ca">): HttpTarget {
  if (url) return createHttpTarget(url, { ca });
  throw buildUnconfiguredFailure();
}

export async function requestJson(
  settings: ClientSettings,
  signal: AbortSignal,
  request: ApiRequest,
): Promise<unknown> {
  return parseJson(await send(settings, signal, request), formatBaseUrl(getConfiguredRoute(settings).url));
}

/** Sends one request and returns the body of a successful response. Throws a Failure in every other case. */
async function send(settings: ClientSettings, signal: AbortSignal, request: ApiRequest): Promise<string> {
  const route = getConfiguredRoute(settings);
  const { url } = route;
  const deadline = AbortSignal.timeout(settings.requestTimeoutMs);
  // Hosts that poll rarely need longer to confirm a change than the coordinator waits by default.
  const prefer = `wait=${Math.floor((settings.requestTimeoutMs * 0.75) / 1_000)}`;
  try {
    const response = await fetchFromActive(settings, route, request.path, {
      method: request.method,
      headers: { ...buildHeaders(settings.token, request), ...(request.method !== "GET" && { prefer }) },
      body: request.body === undefined ? null : JSON.stringify(request.body),
      redirect: "manual",
      signal: AbortSignal.any([signal, deadline]),
    });
    const text = await response.text();
    if (!response.ok) throw errorResponseFailure(response, text, url);
    const unconfirmed = response.headers.get(UNCONFIRMED_HEADER);
    if (unconfirmed !== null) request.onUnconfirmed?.(unconfirmed.split(", "));
    return text;
  } catch (error) {
    throw error instanceof Failure
      ? error
      : noResponseFailure(error, {
          settings,
          request,
          url,
          isInterrupted: signal.aborted,
          isTimedOut: deadline.aborted,
        });
  }
}

export function buildHeaders(token: string | null, request: ApiRequest): Record<string, string> {
  return {
    accept: "application/json",
    "user-agent": USER_AGENT.console,
    ...(request.body === undefined ? {} : { "content-type": "application/json" }),
    ...(token === null ? {} : { authorization: `Bearer ${token}` }),
  };
}

/** Converts an error response to a Failure. */
export function errorResponseFailure({ status, headers }: ResponseHead, text: string, url: URL): Failure {
  const problem = zProblem.safeParse(jsonOrNull(text));
  if (!problem.success) {
    const cloudflare = explainCloudflareResponse({ status, headers }, text);
    if (cloudflare) {
      return new Failure({
        code: "coordinator-unavailable",
        detail: `${formatBaseUrl(url)}: ${cloudflare.detail}`,
        remedy: `${cloudflare.remedy}. ${OUTAGE_HINT}`,
        retryable: cloudflare.kind !== "lasting",
      });
    }
    const location = status < 400 && headers.get("location");
    if (location) {
      return new Failure({
        code: "unreachable",
        detail: `${formatBaseUrl(url)} redirects to ${location.replace(/[?#].*/, "")}, where the token is not sent`,
        remedy: "check --url: it must be the coordinator's own address, without a login page in front of it",
        retryable: true,
      });
    }
    return new Failure({
      code: "unexpected-answer",
      detail: `${formatBaseUrl(url)} answered with status ${status} and no problem details`,
      remedy:
        status >= 500
          ? `try again; see the coordinator's log. ${OUTAGE_HINT}`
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
 * Returns the general remedy for an error code. Returns nothing if the error's detail already quotes a command, which
 * is more specific advice.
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

interface NoResponseContext {
  settings: ClientSettings;
  request: ApiRequest;
  url: URL;
  isInterrupted: boolean;
  isTimedOut: boolean;
}

/** With these error codes, the request has certainly not reached the coordinator. */
const NOT_SENT: ReadonlySet<string> = new Set([
  "ECONNREFUSED",
  "ENOTFOUND",
  "EAI_AGAIN",
  "EHOSTUNREACH",
  "ENETUNREACH",
]);

/**
 * Builds the Failure for a request that got no response. If the request may have reached the coordinator, the remedy
 * warns that a command may still have been carried out.
 */
export function noResponseFailure(
  error: unknown,
  { settings, request, url, isInterrupted, isTimedOut }: NoResponseContext,
): Failure {
  const cause = findErrorCode(error);
  const caveat =
    request.method === "GET" || NOT_SENT.has(cause)
      ? ""
      : "; the command may still have been carried out: check before you repeat it";
  if (isInterrupted) {
    return failure("interrupted", `interrupted while asking ${formatBaseUrl(url)}`, caveat.slice(2));
  }
  if (isTimedOut) {
    return new Failure({
      code: "timed-out",
      detail: `${formatBaseUrl(url)} did not answer within ${settings.requestTimeoutMs / 1_000} s`,
      remedy: `try again, or raise --timeout${caveat}. ${OUTAGE_HINT}`,
      retryable: true,
    });
  }
  const newName = findNewNameRemedy(url, cause);
  const connectError = newName
    ? { detail: `cannot be reached (${cause})`, remedy: `${newName}${caveat}. ${OUTAGE_HINT}`, retryable: true }
    : explainConnectError(error, cause);
  if (connectError)
    return new Failure({
      code: "unreachable",
      ...connectError,
      detail: `${formatBaseUrl(url)} ${connectError.detail}`,
    });
  return new Failure({
    code: "unreachable",
    detail: `${formatBaseUrl(url)} cannot be reached (${cause})`,
    remedy: `check --url, the network and that the coordinator runs${caveat}. ${OUTAGE_HINT}`,
    retryable: true,
  });
}

const OUTAGE_HINT = "On a member or router, `rex agent status` works without it";

/** Explains a proxy or certificate error, or returns null for any other. These occur before the request is sent. */
function explainConnectError(
  error: unknown,
  cause: string,
): { detail: string; remedy: string; retryable: boolean } | null {
  if (error instanceof ProxyError) {
    const remedy = "check HTTPS_PROXY and NO_PROXY, and that the proxy allows CONNECT to this port";
    return { detail: `cannot be reached: ${error.message}`, remedy, retryable: true };
  }
  const untrusted = (what: string, remedy: string) => ({
    detail: `has a certificate ${what} (${cause})`,
    remedy,
    retryable: false,
  });
  if (isUnknownIssuer(cause)) {
    return untrusted(
      "of a CA that is not trusted here",
      "name that CA's certificate by --ca-file, REX_CA_FILE or ca_file; a coordinator's own is ca.pem in its data folder",
    );
  }
  if (cause === "ERR_TLS_CERT_ALTNAME_INVALID") {
    return untrusted(
      "for other names",
      "give --url one of them, or add this one: `rex coordinator setup --tls-name NAME`",
    );
  }
  if (cause.startsWith("CERT_")) return untrusted("that is not valid now", "check this host's clock, or renew it");
  return null;
}

/** Returns the system error code, which may be at the end of a chain of causes. */
function findErrorCode(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.cause !== undefined) return findErrorCode(error.cause);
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
export function validateResponse<S extends z.ZodType>(schema: S, value: unknown): z.output<S> {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const issue = result.error.issues.find(({ code }) => code !== "unrecognized_keys");
  if (!issue) return value as z.output<S>;
  const field = issue.path.join(".") || "the answer";
  throw failure(
    "unexpected-answer",
    `the coordinator's answer is not of the documented shape: ${field}: ${issue.message}`,
    "upgrade rex or the coordinator",
  );
}
