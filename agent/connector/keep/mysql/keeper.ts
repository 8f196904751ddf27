/** Implements `Keeper` for MariaDB and MySQL sessions. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../../bytes.ts";
import { COM, ERROR_PACKET, errorPacket, buildPacket } from "../../protocol/mysql-packets.ts";
import { MysqlReadOnly } from "../../protocol/mysql-read-only.ts";
import { SoftKills } from "../../protocol/soft-kills.ts";
import type { SessionFilter } from "../../protocol/wire-protocol.ts";
import { SERVER_LEFT } from "../../session.ts";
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
import { type SessionIdEntry, SessionIds } from "../session-ids.ts";
import { MysqlActivity } from "./activity.ts";
import { MysqlAdmission } from "./admission.ts";
import { negotiateDialect, type Greeting, parseGreeting, type HandshakeResponse } from "./handshake.ts";
import { Kills } from "./kills.ts";
import type { SessionCredentials } from "./credentials.ts";
import { logIn, readInitialPacket } from "./login.ts";
import { type ProtocolDialect, PacketStream } from "./packets.ts";
import { type MysqlSessionState, MysqlSnapshot } from "./snapshot.ts";
import { findSnapshotObstacle, MysqlStateTransfer } from "./state.ts";
import type { StoredCode } from "./stored-code.ts";
import { AccountLimited, CannotMove } from "../errors.ts";

/** ER_SERVER_SHUTDOWN: tells drivers that connecting again can help. */
const SERVER_SHUTDOWN = { code: 1_053, sqlState: "08S01" };

interface SharedMysqlState extends Pick<KeepingOptions, "passwordFor"> {
  admission: MysqlAdmission;
  ids: SessionIds;
  states: MysqlStateTransfer;
  /** By catalog key, the stored programs as they were when they were last read. */
  latestCode: Map<string | null, StoredCode>;
}

/** A session that has logged in and can be moved to another server. */
interface TrackedMysqlSession {
  greeting: Greeting;
  hello: HandshakeResponse;
  credentials: SessionCredentials;
  dialect: ProtocolDialect;
  idEntry: SessionIdEntry;
  activity: MysqlActivity;
  /**
   * The filter that all traffic passes through: `activity`, wrapped if necessary in the translation of
   * COM_CHANGE_USER's password exchange.
   */
  filter: SessionFilter;
}

export function mysqlKeeping({ passwordFor }: Pick<KeepingOptions, "passwordFor">): KeepingProtocol {
  const shared: SharedMysqlState = {
    passwordFor,
    admission: new MysqlAdmission(),
    ids: new SessionIds(),
    states: new MysqlStateTransfer(),
    latestCode: new Map(),
  };
  return {
    ids: shared.ids,
    // The server sends the first packet, so there are no client bytes to decide by.
    handlesLogin: () => true,
    beginSwitch: () => shared.states.catalogs.clear(),
    keeper: (ends) => new MysqlKeeper(shared, ends),
    translateCancel: (request) => request,
  };
}

class MysqlKeeper implements Keeper {
  filter: SessionFilter | null = null;
  readonly #shared: SharedMysqlState;
  readonly #ends: KeptEnds;
  /** Set only during the login, when an error needs the client's current sequence id. */
  #client: PacketStream | null = null;
  #session: TrackedMysqlSession | null = null;
  /** Set between leaving a server and the restore. It is a snapshot if the server was lost. */
  #state: MysqlSessionState | MysqlSnapshot | null = null;
  #snapshot: MysqlSnapshot | null = null;
  /** Why the latest snapshot could not be taken. */
  #snapshotFailure: CutReason | null = null;
  /** The session's connection ids. Unlike `#session`, this is also set for a session that can never move. */
  #idEntry: SessionIdEntry | null = null;
  #isClosed = false;

  constructor(shared: SharedMysqlState, ends: KeptEnds) {
    this.#shared = shared;
    this.#ends = ends;
  }

  async login(clientChannel: Channel, serverChannel: Channel): Promise<CutReason | null> {
    const [client, server] = [new PacketStream(clientChannel), new PacketStream(serverChannel)];
    const { ids, admission } = this.#shared;
    this.#client = client;
    const first = await readInitialPacket(server);
    const greeting = parseGreeting(first);
    if (!greeting) {
      if (first[0] !== ERROR_PACKET) throw new Error("the server's greeting cannot be read");
      server.unread(first);
      return "not-supported";
    }
    const shownId = ids.chooseShownId(greeting.connectionId);
    const at = { member: serverChannel.target.member, id: greeting.connectionId };
    const idEntry = ids.add({ shownId, user: null, isReader: this.#ends.isReader === true, at });
    if (this.#idEntry) ids.remove(this.#idEntry, false);
    this.#idEntry = idEntry;
    if (this.#isClosed) ids.remove(idEntry, false);
    const readFilePassword = (hello: HandshakeResponse) => this.#passwordFor(hello, serverChannel);
    const admitted = await admission.admit({ client, server, greeting, shownId }, readFilePassword);
    if (admitted === "client-tls") return admitted;
    const { hello, passthroughReason, credentials, wrapFilter } = admitted;
    idEntry.user = hello.user.toString("latin1");
    if (passthroughReason !== null) {
      const agreed = hello.flags & greeting.flags;
      const guard = greeting.isMariadb ? new SoftKills(agreed) : null;
      this.filter = wrapFilter(serverChannel.isFallback ? new MysqlReadOnly(this.#ends, agreed) : guard, this.#ends);
      return passthroughReason;
    }
    const dialect = negotiateDialect(greeting, hello);
    const kills = new Kills({ ids, idEntry, dialect, wakeClient: this.#ends.wakeClient });
    const cut = (why: string): void => {
      this.#ends.onCutLater?.("hidden-state", why);
      this.#ends.refuse(this.buildCutError(why));
    };
    const activity = new MysqlActivity({ dialect, kills, wakeClient: this.#ends.wakeClient, cut });
    const activityFilter: SessionFilter = {
      toServer: (chunk) => activity.toServer(chunk),
      toClient: (chunk) => activity.toClient(chunk),
      isHolding: () => activity.isHolding,
    };
    if (this.#isClosed) credentials.release();
    this.#session = {
      greeting,
      hello,
      credentials,
      filter: wrapFilter(activityFilter, this.#ends) ?? activityFilter,
      dialect,
      idEntry,
      activity,
    };
    this.#client = null;
    return null;
  }

  readonly toServer = (chunk: Buffer): Buffer => this.#session?.filter.toServer(chunk) ?? chunk;

  readonly toClient = (chunk: Buffer): Buffer => this.#session?.filter.toClient?.(chunk) ?? chunk;

  readonly isHolding = (): boolean => this.#session?.filter.isHolding?.() ?? false;

  get isIdle(): boolean {
    return this.#session?.activity.isIdle ?? false;
  }

  get transaction(): Keeper["transaction"] {
    return this.#session?.activity.transaction ?? null;
  }

  get beginsImplicitly(): boolean {
    return this.#session?.activity.isAutocommit === false;
  }

  get passwordFileAccount(): SessionAccount | null {
    const session = this.#session;
    return session?.credentials.needsPasswordFile ? toAccount(session.hello) : null;
  }

  get blocker(): CutReason | null {
    return this.#session?.activity.blocker ?? null;
  }

  get user(): string {
    return this.#session?.hello.user.toString() ?? "";
  }

  get catalogKey(): string | null {
    return this.#session && JSON.stringify(toAccount(this.#session.hello));
  }

  get mayTakeSnapshot(): boolean {
    const [session, code] = [this.#session, this.#shared.latestCode.get(this.catalogKey)];
    if (!session || !code || findSnapshotObstacle(session, code) !== null) return false;
    return !session.activity.history.hasFragileDiagnostics;
  }

  get snapshotBlocker(): CutReason | null {
    const [session, code] = [this.#session, this.#shared.latestCode.get(this.catalogKey)];
    if (!session || !code) return "not-saved";
    const blocker = findSnapshotObstacle(session, code) ?? this.#snapshotFailure;
    return blocker ?? (this.#snapshot ? this.#snapshot.findBlocker(session.activity, code) : "not-saved");
  }

  async readCatalog(channel: Channel, purpose: CatalogPurpose): Promise<{ hasLimit: boolean }> {
    const [session, { states, latestCode }] = [this.#session, this.#shared];
    if (!session) throw new Error("no session has logged in");
    const { server } = await this.#logInAgain(channel, session);
    const { code, hasLimit } = await states.readCatalog(server, session.dialect, purpose);
    await channel.write(buildPacket(0, Buffer.of(COM.quit)));
    if (code === null) {
      latestCode.delete(this.catalogKey);
      throw new AccountLimited("the account has an hourly quota, which snapshots would use up");
    }
    if (purpose === "failover") latestCode.set(this.catalogKey, code);
    return { hasLimit };
  }

  async save(server: Channel): Promise<SaveResult> {
    if (!this.#session) throw new Error("no session has logged in");
    const state = this.blocker ?? (await this.#shared.states.save(new PacketStream(server), this.#session));
    if (typeof state === "string") return { stayReason: state, toClient: NOTHING };
    await server.write(buildPacket(0, Buffer.of(COM.quit)));
    this.#leave(state);
    return { stayReason: null, toClient: NOTHING };
  }

  async takeSnapshot(server: Channel, giveWay: GiveWay): Promise<SaveResult> {
    const [session, code] = [this.#session, this.#shared.latestCode.get(this.catalogKey)];
    if (!session || !code) throw new Error("no catalog was read");
    const state = await this.#shared.states.takeSnapshot(new PacketStream(server), session, { code, giveWay });
    this.#setSnapshot(session, state);
    return { stayReason: this.#snapshotFailure, toClient: NOTHING };
  }

  #setSnapshot({ activity }: TrackedMysqlSession, state: MysqlSessionState | CutReason): void {
    this.#snapshotFailure = typeof state === "string" ? state : null;
    activity.snapshot = this.#snapshot =
      typeof state === "string" ? null : new MysqlSnapshot(state, activity.history.setsAfterReset);
  }

  leaveLostServer(): void {
    this.#leave(this.#snapshot);
  }

  #leave(state: MysqlSessionState | MysqlSnapshot | null): void {
    this.#state = state;
    if (this.#session) this.#shared.ids.move(this.#session.idEntry, null);
  }

  async restore(channel: Channel): Promise<Buffer> {
    const [session, state] = [this.#session, this.#state];
    if (!session || !state) throw new Error("no session was saved");
    const { idEntry, activity } = session;
    const { server, connectionId } = await this.#logInAgain(channel, session);
    const { states } = this.#shared;
    const restored = await (state instanceof MysqlSnapshot
      ? states.restoreSnapshot(server, session, state)
      : states.restore(server, session, state).then(() => state));
    this.#state = null;
    // The session has just the state that was restored, so it needs no snapshot for the next failover.
    this.#setSnapshot(session, restored);
    activity.moved();
    this.#shared.ids.move(idEntry, { member: channel.target.member, id: connectionId });
    return NOTHING;
  }

  async #logInAgain(
    channel: Channel,
    { greeting, hello, credentials }: TrackedMysqlSession,
  ): Promise<{ server: PacketStream; connectionId: number }> {
    const secret = credentials.chooseSecret(this.#passwordFor(hello, channel));
    if (secret === null) throw new CannotMove("no-password");
    const server = new PacketStream(channel);
    const { connectionId } = await logIn(server, { greeting, hello, secret });
    return { server, connectionId };
  }

  #passwordFor(hello: HandshakeResponse, server: Channel): string | undefined {
    return this.#shared.passwordFor(toAccount(hello), server);
  }

  /** After the login, the packet has sequence id 1, so the client reads it as the response to its next command. */
  buildCutError(text: string): Buffer {
    return buildFinalPacket(this.#client?.sequence ?? 1, text);
  }

  /**
   * No error is sent while a request is open, because the client would conclude that the request has failed. Sequence
   * id 0 marks an unsolicited packet, which most drivers treat as a lost connection.
   */
  buildMidstreamError(text: string): Buffer | null {
    if (!this.#session?.activity.mayInterrupt) return null;
    return buildFinalPacket(0, text, "The session is closed: ");
  }

  close(): void {
    this.#isClosed = true;
    this.#session?.credentials.release();
    if (this.#idEntry) this.#shared.ids.remove(this.#idEntry, this.#session?.activity.isRunning === true);
  }
}

/**
 * Adds no error if the server has closed the connection, as after `wait_timeout` or KILL. Pools such as SQLAlchemy's
 * reconnect after a lost connection, but not after error 1053. Spec: DOOR-8
 */
function buildFinalPacket(sequence: number, why: string, prefix = ""): Buffer {
  if (why === SERVER_LEFT) return NOTHING;
  return errorPacket(sequence, { ...SERVER_SHUTDOWN, text: `${prefix}${why}. ${RECONNECT_HINT}` });
}

function toAccount({ user, database }: HandshakeResponse): SessionAccount {
  return { user: user.toString(), database: database.toString() };
}
