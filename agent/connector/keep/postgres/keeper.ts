/** Implements `Keeper` for PostgreSQL sessions. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../../bytes.ts";
import { readFirstPacket } from "../../first-packet.ts";
import { encodeRefusal } from "../../refusal.ts";
import type { Channel } from "../channel.ts";
import {
  type CatalogPurpose,
  type GiveWay,
  type SessionAccount,
  RECONNECT_HINT,
  type Keeper,
  type KeepingOptions,
  type KeepingProtocol,
  type KeptEnds,
  type SaveResult,
} from "../keeper.ts";
import { type SessionLocation, SessionIds } from "../session-ids.ts";
import { PostgresActivity } from "./activity.ts";
import { PostgresAdmission, type AdmittedPostgresClient } from "./admission.ts";
import { CommitGuard, UNKNOWN_OUTCOME } from "./commit-guard.ts";
import { int32, type Message, message, readCString } from "./messages.ts";
import { type PostgresSessionState, PostgresSnapshot } from "./snapshot.ts";
import { PostgresStateTransfer, type SessionContext } from "./state.ts";

const ADMIN_SHUTDOWN = "57P01";
/** The length and the request code of a CancelRequest. The process id and the secret key follow. */
const CANCEL_HEAD_BYTES = 8;
/**
 * Matches the R (routine) field of a backend's last message after an immediate shutdown, the crash of another backend,
 * or the death of the postmaster. Unlike the text, it is never translated.
 */
// oxlint-disable-next-line no-control-regex -- The fields end with a NUL.
const CRASH_ROUTINE = /^[EN][^]*\0R(?:quickdie|secure_read)\0\0$/;
const MAY_BE_LOST = {
  message:
    "terminating connection: the session has moved to another server, and reads a custom setting that it may have lost",
  hint: "This statement was not executed. Connect again, and list the setting in keep_settings of the connector.",
};

interface SharedPostgresState extends KeepingOptions {
  admissions: PostgresAdmission;
  ids: SessionIds;
  states: PostgresStateTransfer;
}

export function postgresKeeping(options: KeepingOptions): KeepingProtocol {
  const admissions = new PostgresAdmission(options);
  const shared: SharedPostgresState = {
    ...options,
    admissions,
    ids: new SessionIds(),
    states: new PostgresStateTransfer(options.settings),
  };
  const findIdEntry = (request: Buffer) => shared.ids.findByCancelKey(request.subarray(CANCEL_HEAD_BYTES));
  return {
    ids: shared.ids,
    handlesLogin: (early) => {
      const { kind } = readFirstPacket(early);
      return kind === "incomplete" ? null : kind !== "tls-hello" && kind !== "cancel";
    },
    receive: (client) => admissions.startups.receive(client, null),
    encrypt: (server) => admissions.startups.negotiateTls(server),
    keeper: (ends) => new PostgresKeeper(shared, ends),
    recordCancel: (request) => findIdEntry(request)?.cancels.add(),
    translateCancel: (request) => {
      const key = Buffer.from(findIdEntry(request)?.cancelKeys?.current ?? "", "hex");
      if (key.length === 0) return request;
      return Buffer.concat([int32(CANCEL_HEAD_BYTES + key.length), request.subarray(4, CANCEL_HEAD_BYTES), key]);
    },
  };
}

/** `key` is the body of BackendKeyData, which begins with the process id. */
function locateSession(server: Channel, key: Buffer | null): SessionLocation {
  return { member: server.target.member, id: key && key.length >= 4 ? key.readInt32BE(0) : 0 };
}

function encodeMessages(messages: Message[]): Buffer {
  return Buffer.concat(messages.map(({ type, body }) => message(type, body)));
}

class PostgresKeeper implements Keeper {
  readonly #shared: SharedPostgresState;
  readonly #ends: KeptEnds;
  readonly #activity: PostgresActivity;
  #admitted: AdmittedPostgresClient | null = null;
  #isClosed = false;
  #guard: CommitGuard | null = null;
  /** Set between leaving a server and the restore. It is a snapshot if the server was lost. */
  #state: PostgresSessionState | PostgresSnapshot | null = null;
  #snapshot: PostgresSnapshot | null = null;
  /** Why the latest snapshot could not be taken. */
  #snapshotFailure: CutReason | null = null;

  constructor(shared: SharedPostgresState, ends: KeptEnds) {
    this.#shared = shared;
    this.#ends = ends;
    this.#activity = new PostgresActivity(shared.states.commonNames);
  }

  async login(client: Channel, server: Channel): Promise<CutReason | null> {
    const admitted = await this.#shared.admissions.admit(client, server);
    if (typeof admitted === "string") return admitted;
    if (this.#isClosed) admitted.release();
    const { backendInfo } = admitted;
    this.#admitted = admitted;
    if (!this.#isClosed) this.#registerIds(server, admitted.startup, backendInfo.key);
    for (const body of backendInfo.parameters) this.#activity.recordParameterStatus(body);
    this.#activity.traces.recordStartup(admitted.startup.packet);
    return null;
  }

  #registerIds(server: Channel, { user }: SessionAccount, key: Buffer | null): void {
    const { ids } = this.#shared;
    const at = locateSession(server, key);
    const cancelKeys = key ? { shown: key.toString("hex"), current: key.toString("hex") } : undefined;
    const idEntry = ids.add({ shownId: at.id, user, isReader: this.#ends.isReader === true, at, cancelKeys });
    this.#guard = new CommitGuard({ ids, idEntry, ends: this.#ends });
  }

  readonly toServer = (chunk: Buffer): Buffer => {
    const activity = this.#activity;
    if (activity.traces.readsLostSetting) return NOTHING;
    const passed = this.#guard?.toServer(chunk) ?? chunk;
    activity.fromClient(passed);
    if (!activity.traces.readsLostSetting) return passed;
    this.#ends.onCutLater?.("unknown-settings", "it reads a custom setting that it may have lost: see keep_settings");
    this.#ends.refuse(activity.isBetweenResponses ? encodeRefusal(MAY_BE_LOST, ADMIN_SHUTDOWN) : NOTHING);
    return NOTHING;
  };

  readonly toClient = (chunk: Buffer): Buffer => {
    this.#activity.fromServer(chunk);
    return this.#guard?.toClient(chunk) ?? chunk;
  };

  get isIdle(): boolean {
    return this.#activity.isIdle && this.#guard?.isEmpty === true;
  }

  get transaction(): Keeper["transaction"] {
    return this.#activity.transaction;
  }

  get blocker(): CutReason | null {
    return this.#shared.states.findBlocker(this.#activity.traces);
  }

  get passwordFileAccount(): SessionAccount | null {
    return this.#admitted?.needsPasswordFile ? this.#admitted.startup : null;
  }

  get user(): string {
    return this.#context.user;
  }

  get catalogKey(): string | null {
    return this.#admitted?.startup.database ?? null;
  }

  get mayTakeSnapshot(): boolean {
    return !this.#activity.traces.mayListen && this.#shared.states.hasCatalogForSnapshots(this.#context.database);
  }

  get snapshotBlocker(): CutReason | null {
    if (this.#activity.traces.mayListen) return "listen";
    return this.#snapshotFailure ?? this.#shared.states.findSnapshotBlocker(this.#context);
  }

  get #context(): SessionContext {
    const { user = "", database = "" } = this.#admitted?.startup ?? {};
    return { user, database, activity: this.#activity, snapshot: this.#snapshot };
  }

  async readCatalog(server: Channel, purpose: CatalogPurpose): Promise<{ hasLimit: boolean }> {
    if (!this.#admitted) throw new Error("no session has logged in");
    await this.#admitted.logInAgain(server);
    const found = await this.#shared.states.readCatalog(server, this.#admitted.startup.database, purpose);
    await server.write(message("X"));
    return found;
  }

  async save(server: Channel): Promise<SaveResult> {
    const stayReason = this.blocker;
    if (stayReason !== null) return { stayReason, toClient: NOTHING };
    const { state, asyncMessages } = await this.#shared.states.save(server, this.#context);
    const toClient = encodeMessages(asyncMessages);
    if (typeof state === "string") return { stayReason: state, toClient };
    await server.write(message("X"));
    this.#leave(state);
    return { stayReason: null, toClient };
  }

  async takeSnapshot(server: Channel, giveWay: GiveWay): Promise<SaveResult> {
    const { state, asyncMessages } = await this.#shared.states.takeSnapshot(server, this.#context, giveWay);
    this.#setSnapshot(state);
    return { stayReason: this.#snapshotFailure, toClient: encodeMessages(asyncMessages) };
  }

  #setSnapshot(state: PostgresSessionState | CutReason): void {
    const { traces, unnamed } = this.#activity;
    this.#snapshotFailure = typeof state === "string" ? state : null;
    traces.snapshot = this.#snapshot = typeof state === "string" ? null : new PostgresSnapshot(state, unnamed);
  }

  announcesCrash(chunk: Buffer): boolean {
    return CRASH_ROUTINE.test(chunk.toString("latin1"));
  }

  leaveLostServer(): void {
    this.#leave(this.#snapshot);
  }

  #leave(state: PostgresSessionState | PostgresSnapshot | null): void {
    this.#state = state;
    if (this.#guard) this.#shared.ids.move(this.#guard.idEntry, null);
  }

  async restore(server: Channel): Promise<Buffer> {
    const [admitted, state, activity] = [this.#admitted, this.#state, this.#activity];
    if (!admitted || !state) throw new Error("no session was saved");
    const { key, parameters } = await admitted.logInAgain(server);
    const { states } = this.#shared;
    const restored = await (state instanceof PostgresSnapshot
      ? states.restoreSnapshot(server, this.#context, state)
      : states.restore(server, state, activity));
    const bodies = [...parameters, ...restored];
    this.#state = null;
    const keys = this.#guard?.idEntry.cancelKeys;
    if (keys && key) keys.current = key.toString("hex");
    if (this.#guard) this.#shared.ids.move(this.#guard.idEntry, locateSession(server, key));
    const latest = new Map(bodies.map((body) => [readCString(body, 0), body]));
    const changed = [...latest].filter(([name, body]) => activity.reported.get(name) !== body.toString("latin1"));
    for (const [, body] of changed) activity.recordParameterStatus(body);
    const saved = state instanceof PostgresSnapshot ? state.state : state;
    // The session has just the state that was restored, so it needs no snapshot for the next failover.
    const unnamed = activity.unnamed && saved.statements.unnamed;
    this.#setSnapshot({ ...saved, statements: { ...saved.statements, unnamed } });
    return Buffer.concat(changed.map(([, body]) => message("S", body)));
  }

  buildCutError(text: string, hint = RECONNECT_HINT): Buffer {
    return encodeRefusal({ message: `terminating connection: ${text}`, hint }, ADMIN_SHUTDOWN);
  }

  buildMidstreamError(text: string): Buffer | null {
    if (!this.#guard?.mayInterrupt) return null;
    return this.buildCutError(text, this.#guard.isAwaited ? UNKNOWN_OUTCOME : RECONNECT_HINT);
  }

  close(): void {
    this.#guard?.close();
    this.#isClosed = true;
    this.#admitted?.release();
  }
}
