/** Implements `Keeper` for MariaDB and MySQL sessions. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../../bytes.ts";
import { ERROR_PACKET, errorPacket, packetOf } from "../../protocol/mysql-packets.ts";
import { MysqlReadOnly } from "../../protocol/mysql-read-only.ts";
import type { ReadOnlyFilter } from "../../protocol/wire-protocol.ts";
import type { Channel } from "../channel.ts";
import {
  type Account,
  FAREWELL_HINT,
  type Keeper,
  type KeepingOptions,
  type KeepingProtocol,
  type KeptEnds,
  type Saved,
} from "../keeper.ts";
import { type Seat, SessionIds } from "../session-ids.ts";
import { Activity } from "./activity.ts";
import { Admission } from "./admission.ts";
import { dialectOf, type Greeting, greetingIn, type Hello } from "./handshake.ts";
import { Kills } from "./kills.ts";
import type { Credentials } from "./learned.ts";
import { logIn, readFirst } from "./login.ts";
import { COM, type Dialect, Wire } from "./packets.ts";
import { type SessionState, States } from "./state.ts";
import { CannotMove } from "../errors.ts";

/** ER_SERVER_SHUTDOWN: tells drivers that connecting again can help. */
const SERVER_SHUTDOWN = { code: 1_053, sqlState: "08S01" };

interface Shared extends Pick<KeepingOptions, "passwordFor"> {
  admission: Admission;
  ids: SessionIds;
  states: States;
}

/** A session that has logged in and can be kept. */
interface Followed {
  greeting: Greeting;
  hello: Hello;
  credentials: Credentials;
  dialect: Dialect;
  seat: Seat;
  kills: Kills;
  activity: Activity;
  /**
   * The filter that all traffic passes through: `activity`, wrapped if necessary in the translation of
   * COM_CHANGE_USER's password exchange.
   */
  edits: ReadOnlyFilter;
}

export function mysqlKeeping({ passwordFor }: Pick<KeepingOptions, "passwordFor">): KeepingProtocol {
  const shared: Shared = {
    passwordFor,
    admission: new Admission(),
    ids: new SessionIds(),
    states: new States(),
  };
  return {
    ids: shared.ids,
    // The server sends the first packet, so there are no client bytes to decide by.
    takes: () => true,
    beginSwitch: () => shared.states.catalogs.clear(),
    keeper: (ends) => new MysqlKeeper(shared, ends),
    cancelFor: (request) => request,
  };
}

class MysqlKeeper implements Keeper {
  filter: ReadOnlyFilter | null = null;
  readonly #shared: Shared;
  readonly #ends: KeptEnds;
  /** Set only during the login, when an error needs the client's current sequence id. */
  #client: Wire | null = null;
  #session: Followed | null = null;
  #state: SessionState | null = null;
  /** Also set for a session that cannot be kept. */
  #seat: Seat | null = null;
  #isClosed = false;

  constructor(shared: Shared, ends: KeptEnds) {
    this.#shared = shared;
    this.#ends = ends;
  }

  async login(clientChannel: Channel, serverChannel: Channel): Promise<CutReason | null> {
    const [client, server] = [new Wire(clientChannel), new Wire(serverChannel)];
    const { ids, admission } = this.#shared;
    this.#client = client;
    const first = await readFirst(server);
    const greeting = greetingIn(first);
    if (!greeting) {
      if (first[0] !== ERROR_PACKET) throw new Error("the server's greeting cannot be read");
      server.unread(first);
      return "not-supported";
    }
    const shownId = ids.toShow(greeting.connectionId);
    const at = { member: serverChannel.target.member, id: greeting.connectionId };
    const seat = ids.add({ shownId, user: null, isReader: this.#ends.isReader === true, at });
    if (this.#seat) ids.remove(this.#seat, false);
    this.#seat = seat;
    if (this.#isClosed) ids.remove(seat, false);
    const filedFor = (hello: Hello) => this.#passwordFor(hello, serverChannel);
    const admitted = await admission.admit({ client, server, greeting, shownId }, filedFor);
    if (admitted === "client-tls") return admitted;
    const { hello, passesFor, credentials, around } = admitted;
    seat.user = hello.user.toString("latin1");
    if (passesFor !== null) {
      const readOnly = serverChannel.isFallback ? new MysqlReadOnly(this.#ends, hello.flags & greeting.flags) : null;
      this.filter = around(readOnly, this.#ends);
      return passesFor;
    }
    const dialect = dialectOf(greeting, hello);
    const kills = new Kills({ ids, seat, dialect, ends: this.#ends });
    const cut = (why: string): void => {
      this.#ends.onCutLater?.("hidden-state", why);
      this.#ends.refuse(this.farewell(why));
    };
    const activity = new Activity({ dialect, kills, wakeClient: this.#ends.wakeClient, cut });
    const own: ReadOnlyFilter = {
      toServer: (chunk) => activity.toServer(chunk),
      toClient: (chunk) => activity.toClient(chunk),
      isHolding: () => activity.isHolding,
    };
    if (this.#isClosed) credentials.release();
    this.#session = {
      greeting,
      hello,
      credentials,
      edits: around(own, this.#ends) ?? own,
      dialect,
      seat,
      kills,
      activity,
    };
    this.#client = null;
    return null;
  }

  readonly toServer = (chunk: Buffer): Buffer => this.#session?.edits.toServer(chunk) ?? chunk;

  readonly toClient = (chunk: Buffer): Buffer => this.#session?.edits.toClient?.(chunk) ?? chunk;

  readonly isHolding = (): boolean => this.#session?.edits.isHolding?.() ?? false;

  get isIdle(): boolean {
    return this.#session?.activity.isIdle ?? false;
  }

  get filedAccount(): Account | null {
    const session = this.#session;
    return session?.credentials.needsLine ? accountIn(session.hello) : null;
  }

  get obstacle(): CutReason | null {
    return this.#session?.activity.obstacle ?? null;
  }

  get catalogKey(): string | null {
    return this.#session && JSON.stringify(accountIn(this.#session.hello));
  }

  async readCatalog(channel: Channel): Promise<void> {
    if (!this.#session) return;
    const { server } = await this.#logInAgain(channel, this.#session);
    await this.#shared.states.readCatalog(server, this.#session.dialect);
    await channel.write(packetOf(0, Buffer.of(COM.quit)));
  }

  async save(server: Channel): Promise<Saved> {
    if (!this.#session) throw new Error("no session has logged in");
    const state = this.obstacle ?? (await this.#shared.states.ask(new Wire(server), this.#session));
    if (typeof state === "string") return { staysFor: state, toClient: NOTHING };
    this.#state = state;
    await server.write(packetOf(0, Buffer.of(COM.quit)));
    this.#shared.ids.move(this.#session.seat, null);
    return { staysFor: null, toClient: NOTHING };
  }

  async restore(channel: Channel): Promise<Buffer> {
    const [session, state] = [this.#session, this.#state];
    if (!session || !state) throw new Error("no session was saved");
    const { seat, activity } = session;
    const { server, connectionId } = await this.#logInAgain(channel, session);
    await this.#shared.states.restore(server, session, state);
    this.#state = null;
    activity.moved();
    this.#shared.ids.move(seat, { member: channel.target.member, id: connectionId });
    return NOTHING;
  }

  async #logInAgain(
    channel: Channel,
    { greeting, hello, credentials }: Followed,
  ): Promise<{ server: Wire; connectionId: number }> {
    const secret = credentials.secretBy(this.#passwordFor(hello, channel));
    if (secret === null) throw new CannotMove("no-password");
    const server = new Wire(channel);
    const { connectionId } = await logIn(server, { greeting, hello, secret });
    return { server, connectionId };
  }

  #passwordFor(hello: Hello, server: Channel): string | undefined {
    return this.#shared.passwordFor(accountIn(hello), server);
  }

  /** After the login, the packet has sequence id 1, so the client reads it as the response to its next command. */
  farewell(text: string): Buffer {
    return errorPacket(this.#client?.sequence ?? 1, { ...SERVER_SHUTDOWN, text: `${text}. ${FAREWELL_HINT}` });
  }

  /**
   * No error is sent while a request is open, because the client would conclude that the request has failed. Sequence
   * id 0 marks an unsolicited packet, which drivers treat as a lost connection.
   */
  parting(text: string): Buffer | null {
    if (!this.#session?.activity.mayInterrupt) return null;
    return errorPacket(0, { ...SERVER_SHUTDOWN, text: `The session is closed: ${text}. ${FAREWELL_HINT}` });
  }

  close(): void {
    this.#isClosed = true;
    this.#session?.credentials.release();
    this.#session?.kills.close();
    if (this.#seat) this.#shared.ids.remove(this.#seat, this.#session?.kills.isRunning === true);
  }
}

function accountIn({ user, database }: Hello): Account {
  return { user: user.toString(), database: database.toString() };
}
