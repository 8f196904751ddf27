/**
 * Resolves which session an id in `KILL` or `pg_cancel_backend` means. A client knows its session by the id that it got
 * at the login, but after a move the server knows it by another. Spec: SIGNAL-1
 */
import { randomInt } from "node:crypto";
import { Cancels, type CancelDone, combineCancels } from "./cancels.ts";

/**
 * The range of aliases, the ids that clients get when their real id is taken. No server's ids reach this range. Aliases
 * are random, so that two connectors do not hand out the same one.
 */
const ALIASES = { min: 0x70_00_00_00, max: 0x7f_ff_ff_ff };
/** How many earlier ids are remembered in addition to `shownId`. */
const MAX_FORMER_IDS = 16;
/**
 * How long ids stay known after a disconnect. A driver may close a connection first, and then cancel its statement.
 * Spec: SIGNAL-1
 */
const LINGER_MS = 60_000;

/** One session's ids. Only `SessionIds` may change `at`. */
export interface SessionIdEntry {
  /** The id that the client got at the login. */
  readonly shownId: number;
  /** Whether the client connected through the readers' port. */
  readonly isReader: boolean;
  readonly cancels: Cancels;
  /** The login user, or null while that is unknown. */
  user: string | null;
  /**
   * Whether the session has called CONNECTION_ID() or `pg_backend_pid()`, so that its client may know later ids too.
   */
  hasReadId: boolean;
  /** The session's current server and its id there. It is null between the save and the restore. */
  at: SessionLocation | null;
  formerIds: number[];
  /** PostgreSQL's BackendKeyData in hex: the one that the client has, and the one of the current server. */
  cancelKeys?: { shown: string; current: string } | undefined;
}

/** What the other connector processes of this host know about a session. */
export type SharedSessionIdEntry = Omit<SessionIdEntry, "cancels">;

export interface SessionLocation {
  member: string;
  id: number;
}

export type IdResolution =
  /**
   * If `id` differs from the id that was named, the result is valid only if the server has no other session with the
   * named id. Spec: SIGNAL-1
   */
  | { kind: "session"; id: number }
  /** The text has at most 128 characters and no quotes, because it is embedded in SQL. */
  | { kind: "refused"; text: string };

export function formatAmbiguousIdError(named: number): string {
  return `the connector refuses id ${named}: it may mean two sessions. For the one that has it on this server, write ${named} + 0`;
}

/** The sessions of one connector, on both of its ports. */
export class SessionIds {
  /** Increases when a session begins, moves or ends. */
  version = 0;
  #foreign: SessionIdEntry[] = [];
  readonly #entries = new Set<SessionIdEntry>();
  /** The sessions by every id that they have had. */
  readonly #byId = new Map<number, Set<SessionIdEntry>>();

  /**
   * Returns the id for a new client's greeting: the server's id, or an alias if the client of a moved session already
   * has that id.
   */
  chooseShownId(id: number): number {
    const isTaken = this.#lookUp(id).some((entry) => entry.shownId === id && entry.at?.id !== id);
    if (!isTaken) return id;
    for (;;) {
      const alias = randomInt(ALIASES.min, ALIASES.max);
      if (!this.#byId.has(alias)) return alias;
    }
  }

  add(
    fields: Pick<SessionIdEntry, "shownId" | "isReader" | "user" | "cancelKeys"> & { at: SessionLocation },
  ): SessionIdEntry {
    const entry = { ...fields, cancels: new Cancels(), hasReadId: false, formerIds: [] };
    this.#entries.add(entry);
    this.version += 1;
    this.#index(entry);
    return entry;
  }

  /** `to` is null when the session has left its server. */
  move(entry: SessionIdEntry, to: SessionLocation | null): void {
    if (!this.#entries.has(entry)) return;
    this.#unindex(entry);
    if (entry.at) entry.formerIds = [entry.at.id, ...entry.formerIds].slice(0, MAX_FORMER_IDS);
    entry.at = to;
    this.version += 1;
    this.#index(entry);
  }

  /**
   * Removes a session whose client has disconnected. If the server may still be working on a request (`isRunning`), the
   * ids stay known for a while.
   */
  remove(entry: SessionIdEntry, isRunning: boolean): void {
    this.#entries.delete(entry);
    this.version += 1;
    entry.cancels.onDone = () => {};
    if (isRunning) setTimeout(() => this.#unindex(entry), LINGER_MS).unref();
    else this.#unindex(entry);
  }

  shared(): SharedSessionIdEntry[] {
    return Array.from(this.#entries, ({ cancels: _cancels, ...entry }) => entry);
  }

  /**
   * Replaces the list of the other processes' sessions. Their ids are translated like those of this process.
   * Spec: PROC-4
   */
  setForeign(entries: SharedSessionIdEntry[]): void {
    for (const entry of this.#foreign) this.#unindex(entry);
    this.#foreign = entries.map((entry) => ({ ...entry, cancels: new Cancels() }));
    for (const entry of this.#foreign) this.#index(entry);
  }

  /** Finds the session for the key of a CancelRequest, which begins with the process id. */
  findByCancelKey(key: Buffer): SessionIdEntry | undefined {
    const shown = key.toString("hex");
    return key.length < 4
      ? undefined
      : this.#lookUp(key.readInt32BE(0)).find(({ cancelKeys }) => cancelKeys?.shown === shown);
  }

  resolve(named: number, sender: SessionIdEntry): IdResolution {
    const owner = this.#findOwner(named, sender);
    const [meant, secondMatch] = this.#othersKnownAs(named, sender, owner);
    if (!meant) return { kind: "session", id: named };
    const isOwned = owner !== undefined && (owner !== sender || isKnownAs(sender, named));
    if (secondMatch || isOwned) return { kind: "refused", text: formatAmbiguousIdError(named) };
    if (meant.at && meant.at.member === sender.at?.member) return { kind: "session", id: meant.at.id };
    return {
      kind: "refused",
      text: `the connector cannot reach the session with id ${named}: it is not on this server`,
    };
  }

  /**
   * Records a cancel for the session that now has this id on the sender's server. With null, it records one for every
   * other session there.
   */
  cancel(id: number | null, sender: SessionIdEntry): CancelDone {
    const isOnSameServer = (entry: SessionIdEntry): boolean =>
      entry !== sender && entry.at?.member === sender.at?.member;
    const entries = id === null ? [...this.#entries].filter(isOnSameServer) : [this.#findOwner(id, sender)];
    return combineCancels(entries.map((entry) => entry?.cancels.add(id !== null)));
  }

  #findOwner(id: number, sender: Pick<SessionIdEntry, "at">): SessionIdEntry | undefined {
    const owners = this.#lookUp(id).filter(({ at }) => at?.id === id && at.member === sender.at?.member);
    return owners.find((entry) => this.#entries.has(entry)) ?? owners[0];
  }

  #othersKnownAs(named: number, sender: SessionIdEntry, owner: SessionIdEntry | undefined): SessionIdEntry[] {
    const others = this.#lookUp(named).filter((entry) => {
      if (entry.at?.id !== named) return true;
      // Each server assigns its own ids, so a session on another server may have this id too. A driver cancels with the
      // same account and port as the session, so only such a session can be meant.
      const couldBeSameDriver = entry.user === sender.user && (entry.isReader === sender.isReader || !owner);
      return couldBeSameDriver && entry.at.member !== sender.at?.member;
    });
    const known = others.filter((entry) => isKnownAs(entry, named));
    // A client that never asked for its id may still have read it, through a function or from the server's process
    // list.
    return known.length > 0 || (owner && isKnownAs(owner, named)) ? known : others;
  }

  #lookUp(id: number): SessionIdEntry[] {
    return [...(this.#byId.get(id) ?? [])];
  }

  #index(entry: SessionIdEntry): void {
    for (const id of listIds(entry)) this.#byId.set(id, (this.#byId.get(id) ?? new Set()).add(entry));
  }

  #unindex(entry: SessionIdEntry): void {
    for (const id of listIds(entry)) {
      const entries = this.#byId.get(id);
      entries?.delete(entry);
      if (entries?.size === 0) this.#byId.delete(id);
    }
  }
}

function listIds({ shownId, formerIds, at }: SessionIdEntry): number[] {
  return [shownId, ...formerIds, ...(at ? [at.id] : [])];
}

function isKnownAs(entry: SessionIdEntry, id: number): boolean {
  return entry.shownId === id || entry.hasReadId;
}
