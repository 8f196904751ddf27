/**
 * The Durable Object of one dataservice, which handles the Worker's requests. It checks the caller's rights, applies
 * the change, and responds once the change is stored. The state machine in `shared/core/cluster` decides what the
 * cluster should do.
 *
 * After the platform has replaced an object, requests can still reach the old instance. So every response that carries
 * a lease or a command comes with a write. On an old instance that write fails, and the platform withholds the
 * response. Not every platform guarantees this, so each transaction also checks that no other instance has started.
 */
import { DurableObject } from "cloudflare:workers";
import type { HostChange } from "#shared/domain/host-change.ts";
import { isStandby } from "#shared/core/cluster/coordinators/installation.ts";
import { type Measures, computeMeasures } from "#shared/core/cluster/views/measures.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { acceptedCommands } from "#shared/core/cluster/accepted-commands.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { LogFormat } from "#shared/domain/coordinator-log.ts";
import type { ListedJobKind, ListedJobRequest } from "#shared/domain/jobs.ts";
import type { Poll } from "#shared/domain/messages.ts";
import type {
  Create,
  Created,
  Deliveries,
  Delivery,
  Operations,
  OperationStatus,
  OperatorCommand,
  Retried,
  Sample,
  SettingsChange,
  SettingsInForce,
  Status,
  TokenCreated,
  TokenLine,
  TokenSpec,
  WebhookCreated,
  WebhookLine,
  WebhookSpec,
} from "#shared/protocol/api.ts";
import type { AuthorityCertificate, CertificateRequest } from "#shared/protocol/certificates.ts";
import type { Pairing, Side } from "#shared/protocol/copies.ts";
import type { HostView, Hosts } from "#shared/protocol/hosts.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import type { Tolerance } from "#shared/domain/tolerance.ts";
import { isPairActive } from "#shared/domain/standby.ts";
import { forecastUsage, type UsageForecast } from "#shared/domain/usage.ts";
import { Clock } from "#shared/core/cluster/shell.ts";
import { buildPage, refuse, type RpcResult, type PageRequest, type ChangeContext } from "../rpc-result.ts";
import { authorityCertificate, connectorCertificate } from "../auth/authority.ts";
import { createMacs, type Macs, createSeal } from "../auth/mac.ts";
import { createToken, setTokenExpiry, extendJoin, toTokenLine } from "../auth/manage-tokens.ts";
import { mayManage, Rights, type Right } from "../auth/rights.ts";
import { RateLimiter } from "../auth/request-rate.ts";
import { newToken, type Caller } from "../auth/token.ts";
import {
  createWebhook,
  deleteWebhook,
  listDeliveries,
  enableWebhook,
  retryDeliveries,
  retryDelivery,
  toWebhookLine,
  toRedactedWebhookLine,
} from "../webhooks/manage-webhooks.ts";
import type { Backlog, DeliveriesPage } from "../webhooks/outbox.ts";
import { allowsInsecureWebhooks } from "../webhooks/url.ts";
import { UNCONFIRMED_STANDBY } from "#shared/protocol/api.ts";
import { AnsweredRequests, type KeyedRequest } from "./answered-requests.ts";
import { Copies, type CopyPurpose } from "./copies.ts";
import { parseCopy, streamCopy } from "./copy-stream.ts";
import { buildInitialState, listCreationWarnings, refuseSettingsChange } from "./creation.ts";
import { type ConfirmedChange, Dataservice, type AppliedChange } from "./dataservice.ts";
import { EventPrinter } from "./event-printer.ts";
import { EventStreams } from "./event-stream.ts";
import {
  failedRecoveries,
  operationStatus,
  isForced,
  refuseCommand,
  toOperatorRequest,
  withTransactions,
} from "./operations.ts";
import {
  changeHosts,
  explainRefusal,
  listHosts,
  buildHostView,
  revokeAndBar,
  verifyInstallationNumber,
  signReply,
} from "./hosts.ts";
import { isSetUp, migrate, MIGRATIONS } from "./migrations.ts";
import { describeStandby } from "#shared/core/cluster/coordinators/standby.ts";
import { evaluateProduction } from "#shared/core/cluster/views/production.ts";
import type { ProductionItem } from "#shared/domain/production.ts";
import { coordinatorBackupWarnings, readSurroundings } from "./production.ts";
import type { Deletion } from "./registry.ts";
import { Samples, readWeekSamples } from "./samples.ts";
import { attempt } from "./attempt.ts";
import { Store } from "./store.ts";
import { type StoredEvent, withoutOrigin } from "./events.ts";
import { AgentVersions } from "./versions.ts";
import { archiveSummary } from "#shared/core/cluster/jobs/archive.ts";
import { listJobs } from "#shared/core/cluster/jobs/records.ts";
import type { Backup, BackupList } from "#shared/protocol/backups.ts";
import { configView } from "#shared/core/cluster/config/view.ts";
import type { Config } from "#shared/protocol/config.ts";
import { isOperationRunning } from "#shared/core/cluster/operations/confirmations.ts";
import { differencesView } from "#shared/core/cluster/problems/differences.ts";
import type { Differences } from "#shared/protocol/differences.ts";
import type { Rotation, RotationRequest } from "#shared/protocol/rotation.ts";
import { Rotations } from "./rotation.ts";
import { onlyWatchedRefusal } from "#shared/core/cluster/watch/gate.ts";
import { isWatched } from "#shared/core/cluster/members/watched.ts";
import { describeResolution, listIncidents, reportIncident } from "../incidents/report.ts";
import type { Incident, Incidents } from "#shared/protocol/incidents.ts";

export interface CoordinatorEnv {
  /** The root secret, from which every key of the coordinator is derived. It is never stored in a Durable Object. */
  SECRET: string;
  /** The name that screens show for this coordinator. */
  COORDINATOR_NAME: string;
  /** Identifies where a self-hosted coordinator runs, to tell it from copies of itself. Cloudflare makes no copies. */
  PLACE?: string;
  /** The site of a self-hosted coordinator; empty if nobody has named it. */
  SITE?: string;
  /** "true" lets webhooks use plain HTTP and private addresses. */
  ALLOW_INSECURE_WEBHOOKS?: string;
  /** How a self-hosted coordinator logs events. */
  LOG_FORMAT?: LogFormat;
}

/** The minimum time between host checks that a read-only token may request, so that it cannot keep the hosts busy. */
const VIEWER_CHECK_GAP_MS = 10_000;

/** The methods that can be called with an `Idempotency-Key`. */
export type ChangeName =
  | "create"
  | "command"
  | "changeSettings"
  | "changeHosts"
  | "requestJob"
  | "createToken"
  | "revokeToken"
  | "createWebhook"
  | "deleteWebhook"
  | "enableWebhook"
  | "retryDelivery"
  | "retryDeliveries";

export interface ChangeRequest {
  name: ChangeName;
  args: unknown[];
  keyed: KeyedRequest | null;
  waitMs: number;
}

export class Coordinator extends DurableObject<CoordinatorEnv> {
  readonly #clock = new Clock(() => Date.now());
  readonly #store: Store;
  readonly #streams: EventStreams;
  readonly #printer: EventPrinter;
  readonly #samples = new Samples(this.ctx.storage.sql, (write) => void this.#dataservice?.write(write));
  readonly #versions = new AgentVersions();
  readonly #macs: Macs;
  readonly #rights: Rights;
  readonly #rate = new RateLimiter();
  readonly #answered: AnsweredRequests;
  readonly #copies: Copies;
  readonly #rotations: Rotations;
  /** Null until the dataservice is created, and after it is deleted. */
  #dataservice: Dataservice | null = null;

  constructor(ctx: DurableObjectState, env: CoordinatorEnv) {
    super(ctx, env);
    this.#store = new Store(ctx.storage.sql, () => {
      this.#streams.announce();
      this.#printer.announce();
    });
    const log = { store: this.#store, persisted: () => ctx.storage.sync() };
    this.#streams = new EventStreams(log);
    this.#printer = new EventPrinter({ ...log, format: env.LOG_FORMAT ?? "off", name: () => this.#dataservice?.name });
    this.#macs = createMacs(env.SECRET);
    this.#answered = new AnsweredRequests(ctx.storage.sql, createSeal(env.SECRET));
    this.#rights = new Rights({
      tokens: this.#store.tokens,
      wallMs: () => this.#clock.read().wallMs,
      record: (event, wallMs) => void this.#dataservice?.write(() => this.#store.appendEvent(event, wallMs)),
    });
    this.#copies = new Copies({
      storage: ctx.storage,
      store: this.#store,
      macs: this.#macs,
      place: env.PLACE ?? null,
      wallMs: () => this.#clock.read().wallMs,
      load: (write) => this.#load(write),
      revoke: (dataservice, id) => this.#revoke(dataservice, id, "the other coordinator"),
    });
    this.#rotations = new Rotations({
      store: this.#store,
      macs: this.#macs,
      wallMs: () => this.#clock.read().wallMs,
      copiedEvent: () => this.#copies.copiedEvent,
    });
    // A request for a dataservice that does not exist must store nothing.
    if (isSetUp(ctx.storage.sql)) this.#load(() => {});
  }

  /** Creates the dataservice. The agents' tokens appear only in the result, and are never stored. */
  create(create: Create): RpcResult<Created> {
    if (this.#dataservice) {
      return refuse("dataservice-exists", `dataservice '${create.name}' exists: choose another name`);
    }
    const hosts = [...create.members.map((member) => member.name), ...create.routers];
    const agents = hosts.map((host) => ({ host, created: newToken(this.#macs, "agent", create.name) }));
    const { wallMs } = this.#clock.read();
    const dataservice = this.#load(() => {
      this.#store.create(buildInitialState(create, wallMs));
      this.#store.appendEvent({ kind: "dataservice-created", by: "admin" }, wallMs);
      for (const { host, created } of agents) this.#store.tokens.add(created.token, { host, label: null }, wallMs);
    });
    dataservice.logStart();
    const tokens = agents.map(({ host, created }) => ({ host, token: created.text }));
    return { ok: true, value: { name: create.name, tokens, ...listCreationWarnings(create) } };
  }

  /** Calls the method `name` with `args`, and waits at most `waitMs` for the hosts and the standby to confirm the change. */
  async change(
    caller: Caller,
    { name, args, keyed, waitMs }: ChangeRequest,
  ): Promise<ConfirmedChange<RpcResult<unknown>>> {
    const change = (): RpcResult<unknown> =>
      (this[name] as (...given: unknown[]) => RpcResult<unknown>).apply(this, args);
    const make = () => this.#dataservice?.applyChange(change) ?? { answer: change(), wait: null };
    const made = keyed ? this.#applyOnce(caller, keyed, make) : make();
    const dataservice = this.#dataservice;
    if (!dataservice || !made.answer.ok) return { answer: made.answer, unconfirmed: [] };
    const [{ answer, unconfirmed }, isKept] = await Promise.all([
      dataservice.confirm(made, waitMs),
      this.#copies.confirm(dataservice),
    ]);
    return { answer, unconfirmed: isKept ? unconfirmed : [...unconfirmed, UNCONFIRMED_STANDBY] };
  }

  /**
   * Applies a change at most once. A repeated request gets the stored result, waits for the same confirmation, and
   * changes nothing.
   */
  #applyOnce(
    caller: Caller,
    request: KeyedRequest,
    make: () => AppliedChange<RpcResult<unknown>>,
  ): AppliedChange<RpcResult<unknown>> {
    const by = caller.kind === "token" ? caller.token.id : caller.kind;
    const earlier = this.#dataservice && this.#answered.find(by, request, this.#clock.read().wallMs);
    if (earlier) {
      // The token may have been revoked since.
      const found = this.#authorize(caller, "read");
      return found.ok ? earlier : { answer: found, wait: null };
    }
    const made = make();
    if (!made.answer.ok) return made;
    const stored = { value: made.answer.value, wait: made.wait, wallMs: this.#clock.last.wallMs };
    // The change stands even if its result cannot be stored. The failure is then logged.
    this.#dataservice?.write(() => this.#answered.add(by, request, stored));
    return made;
  }

  /** Handles an agent's poll, which the Worker has validated. Poll and reply are JSON, which RPC copies faster than objects. */
  poll(caller: Caller, json: string, userAgent = ""): RpcResult<string> {
    const poll = JSON.parse(json) as Poll;
    const found = this.#authorize(caller, "poll");
    if (!found.ok) return explainRefusal(found, this.#dataservice?.state, poll);
    const refused = this.#rights.refuseHost(caller, poll.host);
    if (refused) return refused;
    // The poll echoes a summary of the cluster's state from an earlier reply (the voucher). It counts only if it was
    // signed with this coordinator's secret.
    const voucher = this.#macs.verifyVoucher(poll.dataservice, poll.mac);
    const installation = verifyInstallationNumber(this.#macs, poll);
    const done = found.value.step({ kind: "poll", poll, voucher, installation });
    if (!done.ok) return done;
    const { answer } = done.value;
    if (answer.kind !== "reply") return refuse("internal", `a poll was answered with '${answer.kind}'`);
    const { state } = done.value;
    this.#observe(state);
    this.#versions.record(poll.host, userAgent);
    const secrets = this.#rotations.handlePoll(found.value, caller, poll);
    const reply = { ...signReply(this.#macs, poll.dataservice, answer.reply), ...secrets };
    return { ok: true, value: JSON.stringify(reply) };
  }

  /** Takes samples for the charts, and sends heartbeats. A failure in either must not fail the poll. */
  #observe(state: ClusterState): void {
    try {
      this.#samples.observe(state.live.wallMs, () => buildStatus(state, this.env.COORDINATOR_NAME));
      this.#dataservice?.sendHeartbeats();
    } catch (error) {
      console.error(JSON.stringify({ message: "no sample or no heartbeat", error: String(error) }));
    }
  }

  /** Tells an agent that its token is valid for `host`, and which members there are. */
  host(caller: Caller, host: string): RpcResult<HostView> {
    // The response has secrets, and comes without a transaction. A replaced instance must not answer it from memory.
    this.#store.dropCaches();
    const found = this.#authorize(caller, "poll");
    if (!found.ok) return found;
    const refused = this.#rights.refuseHost(caller, host);
    return (
      refused ??
      found.value.referral ??
      buildHostView(found.value.state, host, this.#clock.read().wallMs, {
        macs: this.#macs,
        keyring: this.#store.keyring.read(),
      })
    );
  }

  /** The certificate of the CA that signs the connectors' certificates. */
  authority(caller: Caller): RpcResult<AuthorityCertificate> {
    const found = this.#authorize(caller, "read");
    return found.ok
      ? { ok: true, value: authorityCertificate(this.#macs, found.value.name, this.#store.keyring.read()) }
      : found;
  }

  /** Issues a certificate for a host's connector. The caller must be allowed to act for that host. Spec: TOKEN-6 */
  certify(caller: Caller, host: string, request: CertificateRequest): RpcResult<string> {
    const known = this.host(caller, host);
    if (!known.ok) return known;
    const found = this.#authorize(caller, "poll");
    if (!found.ok) return found;
    const subject = {
      dataservice: found.value.name,
      host,
      wallMs: known.value.wallMs,
      keyring: this.#store.keyring.read(),
    };
    // The certificate is issued inside a write, so that it fails on a replaced instance of this object. Such an
    // instance may not know that the token was revoked.
    const done = found.value.write(() => connectorCertificate(this.#macs, subject, request));
    return done.ok ? done.value : done;
  }

  /** Records that a host is about to restart its agent. */
  announceRestart(caller: Caller, host: string): RpcResult<null> {
    const found = this.#authorize(caller, "poll");
    if (!found.ok) return found;
    const done = this.#rights.refuseHost(caller, host) ?? found.value.step({ kind: "agent-restart", host });
    return done.ok ? { ok: true, value: null } : done;
  }

  announceJoining(caller: Caller, host: string): RpcResult<void> {
    const found = this.#authorize(caller, "poll");
    if (!found.ok) return found;
    const extend = (): void => {
      if (caller.kind === "token") extendJoin(this.#store.tokens, caller.token.id, this.#clock.read().wallMs);
    };
    return this.#rights.refuseHost(caller, host) ?? found.value.referral ?? found.value.write(extend);
  }

  /** Starts the operation that an operator asks for, and returns its status. The operation continues by itself. */
  command(caller: Caller, command: OperatorCommand): RpcResult<OperationStatus> {
    const found = this.#authorize(caller, "command");
    if (!found.ok) return found;
    const refused = refuseCommand(command);
    if (refused) return refused;
    const requested = {
      command: toOperatorRequest(command),
      by: this.#rights.describeCaller(caller),
      force: isForced(command),
    };
    const done = found.value.step({ kind: "command", ...requested });
    if (!done.ok) return done;
    const { answer } = done.value;
    if (answer.kind !== "accepted") return refuse("internal", `a command was answered with '${answer.kind}'`);
    return this.#getOperationStatus(found.value, answer.op);
  }

  status(caller: Caller, { withAccepts = false } = {}): RpcResult<Status> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    // A tick first advances the state machine's time. In an idle dataservice the alarm does not do that, so the status
    // would otherwise not show that all members are silent.
    const done = found.value.step({ kind: "tick" });
    if (!done.ok) return done;
    const { state } = done.value;
    const status = buildStatus(
      state,
      this.env.COORDINATOR_NAME,
      failedRecoveries(this.#store, state),
      found.value.problems,
    );
    const { writeDoubt } = found.value.incidents;
    const value = this.#versions.addTo(withTransactions(status, this.#store, state));
    if (writeDoubt !== null) value.writesInDoubt = writeDoubt;
    // The status must not fail because the dry run of a command has thrown.
    const accepted = withAccepts && attempt("trial of commands", () => acceptedCommands(state));
    return { ok: true, value: accepted && accepted.ok ? { ...value, accepts: accepted.value } : value };
  }

  /** Returns the data for the Prometheus metrics. */
  measure(caller: Caller): RpcResult<{ status: Status; measures: Measures; tolerance: Tolerance; webhooks: Backlog }> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const status = found.value.referral ?? this.status(caller);
    if (!status.ok) return status;
    const measures = computeMeasures(found.value.state);
    const { tolerance } = found.value;
    return { ok: true, value: { status: status.value, measures, tolerance, webhooks: this.#store.outbox.backlog() } };
  }

  /** Whether a failover would succeed now. */
  readiness(caller: Caller): RpcResult<Readiness> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const done = found.value.step({ kind: "tick" });
    if (!done.ok) return done;
    const { state } = done.value;
    const { coordinatorSite } = found.value.problems;
    const readiness = evaluateReadiness(state, failedRecoveries(this.#store, state), coordinatorSite);
    const warnings = [...readiness.warnings, ...coordinatorBackupWarnings(this.#store)];
    return { ok: true, value: { ...readiness, warnings, tolerance: this.#evaluateTiming(found.value) } };
  }

  production(caller: Caller): RpcResult<ProductionItem[]> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const done = found.value.step({ kind: "tick" });
    if (!done.ok) return done;
    return { ok: true, value: evaluateProduction(done.value.state, readSurroundings(this.#store, !!this.env.PLACE)) };
  }

  /** Returns how each member's configuration differs from the primary's. */
  differences(caller: Caller): RpcResult<Differences> {
    const found = this.#authorize(caller, "read");
    const done = found.ok ? found.value.step({ kind: "tick" }) : found;
    return done.ok ? { ok: true, value: differencesView(done.value.state) } : done;
  }

  /** Asks every host to run its checks again. `readiness` shows when they have reported. */
  requestChecks(caller: Caller): RpcResult<null> {
    const found = this.#authorize(caller, "read");
    const request = { kind: "check", gapMs: mayManage(caller) ? 0 : VIEWER_CHECK_GAP_MS } as const;
    if (!found.ok) return found;
    const done = found.value.step({ kind: "job", request, by: this.#rights.describeCaller(caller) });
    return done.ok ? { ok: true, value: null } : done;
  }

  settings(caller: Caller): RpcResult<SettingsInForce> {
    const found = this.#authorize(caller, "read");
    return found.ok ? { ok: true, value: found.value.state.durable.settings } : found;
  }

  tolerance(caller: Caller): RpcResult<Tolerance> {
    const found = this.#authorize(caller, "read");
    return found.ok ? { ok: true, value: this.#evaluateTiming(found.value) } : found;
  }

  /** Returns what the timing tolerates, and on Cloudflare also what it uses of the account. */
  #evaluateTiming({ tolerance, state }: Dataservice): Tolerance & { usage?: UsageForecast } {
    if (this.env.PLACE) return tolerance;
    const { settings, identities, pair } = state.durable;
    const workload = {
      agents: Object.keys(identities).length,
      heartbeats: this.#store.webhooks.list().filter(({ template }) => template === "heartbeat").length,
      hasStandby: isPairActive(pair),
    };
    return { ...tolerance, usage: forecastUsage(settings, workload) };
  }

  /** Changes some settings, and returns all of them. */
  changeSettings(caller: Caller, change: SettingsChange): RpcResult<SettingsInForce> {
    const found = this.#authorize(caller, "command");
    if (!found.ok) return found;
    const refused = refuseSettingsChange(found.value.state.durable, change);
    if (refused) return refused;
    const by = this.#rights.describeCaller(caller);
    const done = found.value.step({ kind: "settings", change, by });
    return done.ok ? { ok: true, value: done.value.state.durable.settings } : done;
  }

  config(caller: Caller): RpcResult<Config> {
    const found = this.#authorize(caller, "read");
    const done = found.ok ? (found.value.referral ?? found.value.step({ kind: "tick" })) : found;
    return done.ok ? { ok: true, value: configView(done.value.state) } : done;
  }

  hosts(caller: Caller): RpcResult<Hosts> {
    const found = this.#authorize(caller, "read");
    return found.ok ? { ok: true, value: listHosts(found.value.state.durable) } : found;
  }

  /** Adds, changes or removes a host. The token of a new host appears only in the result. */
  changeHosts(caller: Caller, change: HostChange): RpcResult<string | null> {
    const found = this.#authorize(caller, "manage");
    if (!found.ok) return found;
    const by = this.#rights.describeCaller(caller);
    const options = { dataservice: found.value, store: this.#store, macs: this.#macs, clock: this.#clock, by };
    return changeHosts(options, change);
  }

  /** Lists the jobs of one kind. For backups, the result also says what can be recovered from the archive. */
  jobs(caller: Caller, kind: ListedJobKind): RpcResult<{ jobs: Backup[] } & Pick<BackupList, "archive">> {
    const found = this.#authorize(caller, "read");
    const done = found.ok ? found.value.step({ kind: "tick" }) : found;
    if (!done.ok) return done;
    const { state } = done.value;
    return { ok: true, value: { jobs: listJobs(state, kind), ...(kind === "backup" && archiveSummary(state)) } };
  }

  /** Starts a job, or cancels the running job of that kind, and returns the job. */
  requestJob(caller: Caller, request: ListedJobRequest): RpcResult<Backup> {
    const found = this.#authorize(caller, "command");
    const done = found.ok ? found.value.step({ kind: "job", request, by: this.#rights.describeCaller(caller) }) : found;
    if (!done.ok) return done;
    const [value] = listJobs(done.value.state, request.job);
    return value ? { ok: true, value } : refuse("internal", "a job was accepted, and is not listed");
  }

  /** A page of the operations, newest first. */
  operations(caller: Caller, { cursor, limit }: PageRequest): RpcResult<Operations> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const names = this.#getOperationContext(found.value);
    const { page, next } = buildPage(this.#store.operations(limit + 1, cursor), limit, ({ op }) => op);
    return { ok: true, value: { operations: page.map((record) => operationStatus(this.#store, record, names)), next } };
  }

  operation(caller: Caller, op: number): RpcResult<OperationStatus> {
    const found = this.#authorize(caller, "read");
    return found.ok ? this.#getOperationStatus(found.value, op) : found;
  }

  /** Returns the operation once it has ended, or in its current state after `waitMs`. */
  async awaitOperation(caller: Caller, op: number, waitMs: number): Promise<RpcResult<OperationStatus>> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    await found.value.until(() => !isOperationRunning(found.value.state, op), waitMs);
    // The token may have been revoked meanwhile, or the dataservice deleted.
    if (this.#dataservice !== found.value) return this.operation(caller, op);
    return this.#rights.refuse(caller, "read") ?? this.#getOperationStatus(found.value, op);
  }

  /** Events after `after`, oldest first. */
  events(caller: Caller, after: number, limit: number): RpcResult<{ events: StoredEvent[]; last: number }> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const { events, last } = this.#store.events(after, limit);
    return { ok: true, value: { events: events.map(redactEventsFor(caller)), last } };
  }

  /** Streams the events after `after`, and then each new event as it happens. */
  eventStream(
    caller: Caller,
    after: number,
    withStatus?: { withAccepts: boolean },
  ): RpcResult<ReadableStream<Uint8Array>> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const isAllowed = () => this.#rights.refuse(caller, "read") === null;
    const status = withStatus && (() => this.status(caller, withStatus));
    return { ok: true, value: this.#streams.open(after, { isAllowed, status, redact: redactEventsFor(caller) }) };
  }

  incidents(caller: Caller): RpcResult<Incidents> {
    const status = this.status(caller);
    if (!status.ok) return status;
    const service = this.#dataservice;
    const pollMs = service?.state.durable.settings.pollMs ?? 0;
    const openGap = service?.incidents.findOpenGap(service.state) ?? null;
    const incidents = listIncidents(this.#store.incidents, status.value.wallMs ?? Date.now(), openGap);
    return { ok: true, value: { ...incidents, ...describeResolution(pollMs) } };
  }

  /** Returns the report of incident `id`, or of the newest incident without `id`. */
  incident(caller: Caller, id?: number): RpcResult<Incident | null> {
    const status = this.status(caller);
    if (!status.ok) return status;
    const { wallMs, problems } = status.value;
    return { ok: true, value: reportIncident(this.#store.incidents, { id, wallMs, problems }) };
  }

  samples(caller: Caller, range: "hour" | "week"): RpcResult<Sample[]> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    const { wallMs } = this.#clock.read();
    const value = range === "hour" ? this.#samples.list(wallMs) : readWeekSamples(this.ctx.storage.sql, wallMs);
    return { ok: true, value };
  }

  tokens(caller: Caller): RpcResult<TokenLine[]> {
    const found = this.#authorize(caller, "read");
    return found.ok ? { ok: true, value: this.#store.tokens.list().map(toTokenLine) } : found;
  }

  createToken(caller: Caller, spec: TokenSpec): RpcResult<TokenCreated> {
    return this.#manage(caller, (change, { state }) => {
      const hosts = Object.keys(state.durable.identities);
      return createToken(change, spec, { macs: this.#macs, hosts });
    });
  }

  revokeToken(caller: Caller, id: string): RpcResult<TokenLine> {
    const found = this.#authorize(caller, "manage");
    return found.ok ? this.#revoke(found.value, id, this.#rights.describeCaller(caller)) : found;
  }

  #revoke(dataservice: Dataservice, id: string, by: string): RpcResult<TokenLine> {
    return revokeAndBar({ dataservice, store: this.#store, macs: this.#macs, clock: this.#clock, by }, id);
  }

  expireToken(caller: Caller, id: string, inMs: number): RpcResult<TokenLine> {
    return this.#manage(caller, (change) => setTokenExpiry(change, id, inMs));
  }

  /**
   * Returns the progress of the secret rotation, after starting one if `request` is given. Only the administrator may
   * change whom the agents trust.
   */
  rotation(caller: Caller, request: RotationRequest | null): RpcResult<Rotation> {
    const found = this.#authorize(caller, request?.trust ? "administer" : "read");
    if (!found.ok) return found;
    // The replication password is stored in the database servers, which must not be changed while they are only
    // watched. Spec: TRIAL-1
    if (request?.secrets.includes("replication") && isWatched(found.value.state)) {
      const { code, detail } = onlyWatchedRefusal(found.value.state);
      return refuse(code, `replication: ${detail}. The other secrets can be named and replaced`);
    }
    const requested = request && this.#manage(caller, ({ by }) => this.#rotations.request(request, by));
    if (requested?.ok === false) return requested;
    const done = found.value.referral ?? found.value.step({ kind: "tick" });
    return done.ok ? { ok: true, value: this.#rotations.view(found.value) } : done;
  }

  webhooks(caller: Caller): RpcResult<WebhookLine[]> {
    const found = this.#authorize(caller, "read");
    if (!found.ok) return found;
    return {
      ok: true,
      value: this.#store.webhooks.list().map(mayManage(caller) ? toWebhookLine : toRedactedWebhookLine),
    };
  }

  createWebhook(caller: Caller, spec: WebhookSpec): RpcResult<WebhookCreated> {
    return this.#manage(caller, (change) => createWebhook(change, spec));
  }

  deleteWebhook(caller: Caller, id: string): RpcResult<WebhookLine> {
    const done = this.#manage(caller, (change) => deleteWebhook(change, id));
    if (done.ok) this.#dataservice?.abortDelivery(id);
    return done;
  }

  enableWebhook(caller: Caller, id: string): RpcResult<WebhookLine> {
    return this.#manage(caller, (change) => enableWebhook(change, id));
  }

  deliveries(caller: Caller, webhook: string, page: DeliveriesPage): RpcResult<Deliveries> {
    const found = this.#authorize(caller, "read");
    return found.ok ? listDeliveries(this.#store, webhook, page, mayManage(caller)) : found;
  }

  retryDelivery(caller: Caller, webhook: string, n: number): RpcResult<Delivery> {
    return this.#manage(caller, (change) => retryDelivery(change, webhook, n));
  }

  retryDeliveries(caller: Caller, webhook: string): RpcResult<Retried> {
    return this.#manage(caller, (change) => retryDeliveries(change, webhook));
  }

  /**
   * Returns this coordinator's role and state, for its partner (active or standby). If `pairing` is given, it first
   * processes what that says about the partner.
   */
  side(caller: Caller, pairing: Pairing | null): RpcResult<Side> {
    const found = this.#authorize(caller, "administer");
    if (!found.ok) return found;
    return pairing
      ? this.#copies.pair(found.value, pairing)
      : { ok: true, value: this.#copies.describeSide(found.value) };
  }

  /**
   * Returns the rows that have changed since the earlier copy that `since` identifies, or all rows if `since` is empty.
   * It waits at most `waitMs` for a change.
   */
  async giveCopy(caller: Caller, since: string, waitMs: number): Promise<RpcResult<ReadableStream<Uint8Array>>> {
    const before = this.#authorize(caller, "administer");
    if (!before.ok) return before;
    await this.#copies.untilChanged(before.value, since, waitMs);
    const found = this.#authorize(caller, "administer");
    return found.ok ? streamCopy(this.#copies.exportCopy(found.value, since)) : found;
  }

  /**
   * Records that the coordinator was backed up. A standby records nothing, because its event log is a copy of the other
   * coordinator's.
   */
  noteBackup(caller: Caller): RpcResult<void> {
    const found = this.#authorize(caller, "administer");
    if (!found.ok) return found;
    const { referral, state } = found.value;
    const standby = describeStandby(state)?.url ?? null;
    const event = { kind: "coordinator-backed-up", by: this.#rights.describeCaller(caller), standby } as const;
    return referral ?? found.value.write(() => this.#store.appendEvent(event, this.#clock.read().wallMs));
  }

  /**
   * Stores a copy of a dataservice's storage, from another coordinator or a backup. Rights are not checked here,
   * because the Worker lets only the administrator call this.
   */
  async takeCopy(
    name: string,
    text: ReadableStream<Uint8Array> | null,
    purpose: CopyPurpose,
  ): Promise<RpcResult<Side>> {
    const copy = await parseCopy(text, name);
    if (!copy.ok) return copy;
    const taken = this.#copies.importCopy(this.#dataservice, copy.value, purpose);
    if (taken.ok) this.#streams.end();
    return taken;
  }

  /**
   * Deletes the dataservice and everything that is stored for it. While it has a primary, this needs `force`. Only who
   * deleted it remains, in the list of dataservices. Spec: TOKEN-2
   */
  async remove(caller: Caller, force: boolean): Promise<RpcResult<Deletion>> {
    const found = this.#authorize(caller, "administer");
    if (!found.ok) return found;
    const { phase } = found.value.state.durable;
    const { name } = found.value;
    const hadPrimary = "primary" in phase && phase.kind !== "founding" ? phase.primary : null;
    if (hadPrimary !== null && !force && !found.value.referral) {
      const detail = `'${hadPrimary}' is the primary of '${name}', and its agent would fence it when its lease ends: stop the agents first, or give force=true`;
      return refuse("primary-is-live", detail);
    }
    const deletion = {
      name,
      deletedWallMs: this.#clock.read().wallMs,
      by: this.#rights.describeCaller(caller),
      hadPrimary,
    };
    const closed = found.value.close();
    if (!closed.ok) return closed;
    this.#dataservice = null;
    this.#store.dropCaches();
    this.#samples.clear();
    this.#versions.clear();
    this.#streams.end();
    await this.ctx.storage.deleteAlarm();
    await this.ctx.storage.deleteAll();
    return { ok: true, value: deletion };
  }

  /** This never throws, because the platform drops an alarm that fails too often. */
  override alarm(): void {
    try {
      this.#dataservice?.wake();
    } catch (error) {
      console.error(JSON.stringify({ message: "alarm failed", error: String(error) }));
    }
  }

  /** Migrates the tables, runs `create`, and loads the dataservice, all in one transaction. */
  #load(create: () => void): Dataservice {
    const { storage } = this.ctx;
    const dataservice = this.#store.transact(storage, () => {
      migrate(storage.sql, MIGRATIONS, this.#clock.last.wallMs);
      create();
      return new Dataservice({
        storage,
        store: this.#store,
        clock: this.#clock,
        place: this.env.PLACE ?? null,
        site: this.env.SITE ?? null,
        allowInsecureWebhooks: allowsInsecureWebhooks(this.env),
      });
    });
    this.#dataservice = dataservice;
    dataservice.startDue();
    return dataservice;
  }

  /** Returns the dataservice if the caller has this right, and a refusal otherwise. */
  #authorize(caller: Caller, right: Right): RpcResult<Dataservice> {
    if (!this.#dataservice) {
      return refuse(
        "unknown-dataservice",
        `dataservice '${this.ctx.id.name ?? "?"}' does not exist: check its name, or create it first`,
      );
    }
    this.#dataservice.logStart();
    const refused = this.#rights.refuse(caller, right) ?? this.#rate.refuse(caller, this.#clock.read().wallMs);
    // A standby refers the caller to the active coordinator if the caller asked for that one, or wants to change
    // tokens, webhooks or hosts. A change to the standby's copy would be overwritten.
    const mustRefer = isStandby(this.#dataservice.state) && (caller.wantsDeciding === true || right === "manage");
    return refused ?? (mustRefer ? this.#dataservice.referral : null) ?? { ok: true, value: this.#dataservice };
  }

  /** Changes tokens or webhooks, in one transaction. */
  #manage<T>(
    caller: Caller,
    work: (change: ChangeContext<Store>, dataservice: Dataservice) => RpcResult<T>,
  ): RpcResult<T> {
    const found = this.#authorize(caller, "manage");
    if (!found.ok) return found;
    const dataservice = found.value;
    const by = this.#rights.describeCaller(caller);
    const { wallMs } = this.#clock.read();
    const done = dataservice.write(() =>
      work({ store: this.#store, dataservice: dataservice.name, by, wallMs }, dataservice),
    );
    return done.ok ? done.value : done;
  }

  #getOperationStatus(dataservice: Dataservice, op: number): RpcResult<OperationStatus> {
    const record = this.#store.operation(op);
    if (record)
      return { ok: true, value: operationStatus(this.#store, record, this.#getOperationContext(dataservice)) };
    return refuse(
      "unknown-operation",
      `op: ${op} is not an operation of '${dataservice.name}', or is too old to be kept`,
    );
  }

  #getOperationContext({ name, state }: Dataservice): Parameters<typeof operationStatus>[2] {
    return { dataservice: name, coordinator: this.env.COORDINATOR_NAME, state };
  }
}

function redactEventsFor(caller: Caller): (event: StoredEvent) => StoredEvent {
  return mayManage(caller) ? (event) => event : withoutOrigin;
}
