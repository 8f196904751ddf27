/** What a database's protocol supplies so that sessions can move to another server. Spec: KEEP-1 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Edit, ReadOnlyFilter, SessionEnds } from "../protocol/wire-protocol.ts";
import type { Landing } from "./cancels.ts";
import type { Channel } from "./channel.ts";
import type { SessionIds } from "./session-ids.ts";

/** One for each connector. */
export interface KeepingProtocol {
  readonly ids: SessionIds;
  /** Whether a client that has sent `early` so far logs in through a keeper; null while that cannot be told. */
  takes: (early: Buffer) => boolean | null;
  /**
   * Where TLS ends in the connector and the client speaks first: begins TLS before a server is dialled. What is left unread counts as the
   * client's first bytes. May throw `LoginRefused`.
   */
  receive?: (client: Channel) => Promise<void>;
  /** Where requests to cancel have connections of their own: makes one as `server_tls` says. */
  encrypt?: (server: Channel) => Promise<void>;
  /** Forgets what was read for an earlier switch. */
  beginSwitch?: () => void;
  /** For one client. */
  keeper: (ends: KeptEnds) => Keeper;
  /** A client's request to cancel a statement, with the key that its session has now. */
  cancelFor: (request: Buffer) => Buffer;
  /** That request is about to be sent. The result is called when the servers have dealt with it. Spec: COMMIT-1 */
  noteCancel?: (request: Buffer) => Landing | undefined;
}

export interface KeptEnds extends SessionEnds {
  /** A session that was counted as moved ends now, because it would read what its move has lost. */
  onCutLater?: (reason: CutReason, why: string) => void;
}

export interface Account {
  user: string;
  database: string;
}

export interface KeepingOptions {
  /** The password of an account on this server, from the file; undefined if that has none. */
  passwordFor: (account: Account, server: Pick<Channel, "target">) => string | undefined;
  /** The server has refused the password that the file has for this account. */
  onOutdated?: (account: Account) => void;
  /** Names of settings that no catalog lists, and that sessions may have set unseen. */
  settings: readonly string[];
}

/**
 * Follows one session. Its methods with a `Channel` never run beside each other or beside its edits. They may throw: the client is then
 * cut, unless it is a `ServerUnavailable`.
 */
export interface Keeper {
  /**
   * Relays the client's own login, which the server judges. Resolves with null if the session can be kept. With a reason all further
   * bytes pass unread, also those that are left in the channels.
   */
  login: (client: Channel, server: Channel) => Promise<CutReason | null>;
  /** Edits those further bytes of a session that cannot be kept. */
  readonly filter?: ReadOnlyFilter | null;
  /** They see each chunk after the login, in order. A chunk's memory is used again afterwards. They never throw. */
  toServer: Edit;
  toClient: Edit;
  /** Whether `toServer` holds bytes back until the server has answered. No more are read until the keeper calls `wakeClient`. */
  isHolding?: () => boolean;
  /** No request is open or begun, and no transaction. */
  readonly isIdle: boolean;
  /** Why the session cannot move, as far as is known now without asking it. Read often, so it is cheap. `save` agrees with it. */
  readonly obstacle: CutReason | null;
  /** The account whose line in `password_file` it needs at its next server; null if it needs none. */
  readonly filedAccount?: Account | null;
  /** Sessions with the same key need the same catalog for `save`. Null before the login. */
  readonly catalogKey: string | null;
  /** Logs in once more, reads that catalog for all of them, and says goodbye. It may run beside everything else. */
  readCatalog: (server: Channel) => Promise<void>;
  /** Asks the idle session for its state. Unless it stays, says goodbye to the server. */
  save: (server: Channel) => Promise<Saved>;
  /** Logs in at another server and restores the state. May be tried again. Resolves with what the client must be told. */
  restore: (server: Channel) => Promise<Buffer>;
  /** The last bytes for a client that is cut: the error of a server that ends a session. */
  farewell: (text: string) => Buffer;
  /** The same while bytes pass. Null if no error can follow those that the client has got, or if it would mislead. Spec: DOOR-8 */
  parting: (text: string) => Buffer | null;
  /** The client is gone. */
  close: () => void;
}

export interface Saved {
  /** Why the session cannot move; it then continues on its server as it was. Null if it is saved. */
  staysFor: CutReason | null;
  /** What the server has sent meanwhile that is meant for the client. */
  toClient: Buffer;
}

/** What a client is told whose session is cut. */
export const FAREWELL_HINT = "Nothing that got no answer was executed: connecting again is safe.";
