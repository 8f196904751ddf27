/**
 * The client of the HTTP API. Every request has a deadline. A refusal or a missing answer becomes a Failure that says
 * what to do.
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

/** The body of a creation; fields with defaults may be left out. */
export type CreateRequest = z.input<typeof zCreate>;
/** A command as it is sent; `force` is false by default. */
export type CommandRequest = z.input<typeof zOperatorCommand>;

export interface Client {
  /** The names of all dataservices, for the administrator. */
  dataservices(): Promise<string[]>;
  status(service: string): Promise<Status>;
  readiness(service: string): Promise<Readiness>;
  production(service: string): Promise<ProductionItem[]>;
  monitorToken(): Promise<string>;
  deleteDataservice(service: string, isForced: boolean): Promise<void>;
  incidents(service: string): Promise<Incidents>;
  incident(service: string, id: number): Promise<Incident>;
  differences(service: string): Promise<Differences>;
  /** Has every host checked again; `readiness` shows when they have reported. */
  requestChecks(service: string): Promise<void>;
  /** The next events after the one numbered `after`, at most one page. `last` is the newest number there is. */
  events(service: string, after: number): Promise<Events>;
  /** The newest hundred, newest first. */
  operations(service: string): Promise<OperationStatus[]>;
  allOperations(service: string): Promise<OperationStatus[]>;
  /** With `waitMs` the answer comes when the operation has ended, or after that time. An older coordinator answers at once. */
  operation(service: string, op: number, waitMs?: number): Promise<OperationStatus>;
  /** Gives a command, and returns the operation that carries it out. */
  command(service: string, command: CommandRequest): Promise<OperationStatus>;
  create(dataservice: CreateRequest): Promise<Created>;
  settings(service: string): Promise<SettingsInForce>;
  tolerance(service: string): Promise<ToleranceView>;
  /** Returns all settings that are then in force. */
  changeSettings(service: string, change: SettingsChange): Promise<SettingsInForce>;
  /** Newest first. */
  backups(service: string): Promise<Backup[]>;
  /** The same, and what can be recovered. */
  backupList(service: string): Promise<BackupList>;
  beginBackup(service: string, spec: { member?: string }): Promise<Backup>;
  verifications(service: string): Promise<Backup[]>;
  beginJob(service: string, kind: ListedKind, spec: { member?: string }): Promise<Backup>;
  cancelJob(service: string, kind: ListedKind): Promise<Backup>;
  config(service: string): Promise<Config>;
  hosts(service: string): Promise<Hosts>;
  /** The token of the new host's agent is in this answer and nowhere else. */
  addMember(service: string, member: z.input<typeof zMemberToAdd>): Promise<HostAdded>;
  changeMember(service: string, member: string, change: MemberChange): Promise<MemberConfiguration>;
  replaceMember(service: string, host: string, force: boolean): Promise<HostAdded>;
  removeMember(service: string, member: string, isForced: boolean): Promise<void>;
  changeSite(service: string, change: z.input<typeof zSiteChange>): Promise<void>;
  addRouter(service: string, host: string, site?: string): Promise<HostAdded>;
  removeRouter(service: string, host: string): Promise<void>;
  orderConnector(service: string, host: string, order: ConnectorOrder): Promise<void>;
  /** The CA that signs the connectors' certificates. */
  authority(service: string): Promise<AuthorityCertificate>;
  tokens(service: string): Promise<TokenLine[]>;
  /** The text of the token is only in this answer. */
  createToken(service: string, token: TokenSpec): Promise<TokenCreated>;
  revokeToken(service: string, id: string): Promise<void>;
  webhooks(service: string): Promise<WebhookLine[]>;
  /** The secret is only in this answer. */
  createWebhook(service: string, webhook: WebhookSpec): Promise<WebhookCreated>;
  deleteWebhook(service: string, id: string): Promise<void>;
  enableWebhook(service: string, id: string): Promise<WebhookLine>;
  deliveries(service: string, webhook: string): Promise<Deliveries>;
  /** Sends one dead delivery again, or all of them; returns how many. */
  retryDeliveries(service: string, webhook: string, n: number | null): Promise<number>;
}

/** The most events that the coordinator returns at once. */
const EVENTS_PAGE = 1_000;

/** `signal` aborts every request that is still under way. `onUnconfirmed` is told which hosts have not confirmed a change. */
export function createClient(settings: Access, signal: AbortSignal, onUnconfirmed?: (hosts: string[]) => void): Client {
  const ask = (request: Request) => askJson(settings, signal, { ...request, onUnconfirmed });
  const get = (path: string) => ask({ method: "GET", path });
  const post = (path: string, body: unknown) => ask({ method: "POST", path, body });
  const remove = async (path: string) => void (await send(settings, signal, { method: "DELETE", path, onUnconfirmed }));
  const service = (name: string) => `/v1/dataservices/${name}`;
  const webhookPath = (name: string, id: string) => `${service(name)}/webhooks/${encodeURIComponent(id)}`;
  return {
    dataservices: async () =>
      checked(zDataservices, await get("/v1/dataservices")).dataservices.map(({ name }) => name),
    status: async (name) => checked(zStatus, await get(service(name))),
    readiness: async (name) => checked(zReadiness, await get(`${service(name)}/readiness`)),
    incidents: async (name) => checked(zIncidents, await get(`${service(name)}/incidents`)),
    incident: async (name, id) => checked(zIncident, await get(`${service(name)}/incidents/${id}`)),
    production: async (name) => checked(zProduction, await get(`${service(name)}/production`)).items,
    differences: async (name) => checked(zDifferences, await get(`${service(name)}/differences`)),
    requestChecks: async (name) => void (await post(`${service(name)}/checks`, {})),
    events: async (name, after) =>
      checked(zEvents, await get(`${service(name)}/events?after=${after}&limit=${EVENTS_PAGE}`)),
    operations: async (name) => checked(zOperations, await get(`${service(name)}/operations`)).operations,
    allOperations: (name) =>
      allPages(async (cursor) => {
        const page = checked(zOperations, await get(`${service(name)}/operations${cursor && `?${cursor}`}`));
        return [page.operations, page.next];
      }),
    operation: async (name, op, waitMs) =>
      checked(zOperation, await get(`${service(name)}/operations/${op}${waitMs ? `?waitMs=${waitMs}` : ""}`)),
    command: async (name, command) => checked(zAccepted, await post(`${service(name)}/commands`, command)).operation,
    config: async (name) => checked(zConfig, await get(`${service(name)}/config`)),
    tolerance: async (name) => checked(zTolerance, await get(`${service(name)}/tolerance`)),
    settings: async (name) => checked(zSettingsInForce, await get(`${service(name)}/settings`)),
    changeSettings: async (name, body) =>
      checked(zSettingsInForce, await ask({ method: "PATCH", path: `${service(name)}/settings`, body })),
    create: async (dataservice) => checked(zCreated, await post("/v1/dataservices", dataservice)),
    backups: async (name) => checked(zBackups, await get(`${service(name)}/backups`)).backups,
    backupList: async (name) => checked(zBackups, await get(`${service(name)}/backups`)),
    beginBackup: async (name, spec) => checked(zBackup, await post(`${service(name)}/backups`, spec)),
    verifications: async (name) => checked(zVerifications, await get(`${service(name)}/verifications`)).verifications,
    beginJob: async (name, kind, spec) => checked(zBackup, await post(`${service(name)}/${JOB_LISTS[kind]}`, spec)),
    cancelJob: async (name, kind) => checked(zBackup, await post(`${service(name)}/${JOB_LISTS[kind]}/cancel`, {})),
    hosts: async (name) => checked(zHosts, await get(`${service(name)}/hosts`)),
    addMember: async (name, member) => checked(zHostAdded, await post(`${service(name)}/members`, member)),
    changeMember: async (name, member, change) =>
      checked(
        zMemberConfiguration,
        await ask({ method: "PATCH", path: `${service(name)}/members/${member}`, body: change }),
      ),
    replaceMember: async (name, host, force) =>
      checked(zHostAdded, await post(`${service(name)}/members/${host}/replace`, { force })),
    removeMember: (name, member, isForced) =>
      remove(`${service(name)}/members/${member}${isForced ? "?force=true" : ""}`),
    changeSite: async (name, body) => void (await ask({ method: "PATCH", path: `${service(name)}/sites`, body })),
    addRouter: async (name, host, site) =>
      checked(zHostAdded, await post(`${service(name)}/routers`, { name: host, site })),
    monitorToken: async () => checked(zTokenCreated.pick({ token: true }), await post("/v1/monitor-token", {})).token,
    deleteDataservice: (name, isForced) => remove(`${service(name)}?confirm=${name}&force=${isForced}`),
    removeRouter: (name, host) => remove(`${service(name)}/routers/${host}`),
    orderConnector: async (name, host, order) =>
      void checked(
        zConnectorOrder,
        await ask({ method: "PATCH", path: `${service(name)}/routers/${host}`, body: { order } }),
      ),
    authority: async (name) => checked(zAuthorityCertificate, await get(`${service(name)}/ca`)),
    tokens: async (name) => checked(zTokens, await get(`${service(name)}/tokens`)).tokens,
    createToken: async (name, token) => checked(zTokenCreated, await post(`${service(name)}/tokens`, token)),
    revokeToken: (name, id) => remove(`${service(name)}/tokens/${encodeURIComponent(id)}`),
    webhooks: async (name) => checked(zWebhooks, await get(`${service(name)}/webhooks`)).webhooks,
    createWebhook: async (name, webhook) => checked(zWebhookCreated, await post(`${service(name)}/webhooks`, webhook)),
    deleteWebhook: (name, id) => remove(webhookPath(name, id)),
    enableWebhook: async (name, id) => checked(zWebhook, await post(`${webhookPath(name, id)}/enable`, {})),
    deliveries: async (name, id) => {
      const list = (state: "pending" | "delivered" | "dead") =>
        allPages(async (cursor) => {
          const path = `${webhookPath(name, id)}/deliveries?state=${state}${cursor && `&${cursor}`}`;
          const page = checked(zDeliveries, await get(path));
          return [page[state], page.next];
        });
      return { pending: await list("pending"), delivered: await list("delivered"), dead: await list("dead") };
    },
    retryDeliveries: async (name, id, n) => {
      if (n === null) return checked(zRetried, await post(`${webhookPath(name, id)}/retry`, {})).retried;
      await post(`${webhookPath(name, id)}/deliveries/${n}/retry`, {});
      return 1;
    },
  };
}

/** Reads all pages of a list. `ask` gets the query for one page, and returns that page and its `next`. */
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

/** Throws a Failure if no coordinator is named. */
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

/** Sends one request and returns the text of a successful answer. Throws a Failure for everything else. */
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

/** The Failure for an answer that reports no success. */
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

/** A detail that shows a command already says what to do here, which the remedy of the code cannot know. */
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

/** The causes of failures that come before a request is sent. */
const NOT_SENT: ReadonlySet<string> = new Set([
  "ECONNREFUSED",
  "ENOTFOUND",
  "EAI_AGAIN",
  "EHOSTUNREACH",
  "ENETUNREACH",
]);

/** The Failure for a missing answer. A command without an answer may still have been carried out. */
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

/** The failures of proxies and certificates. The request was not sent then. */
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

/** The system's error code, which may be at the end of a chain of causes. */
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
