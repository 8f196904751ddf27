/**
 * Resolves which session an id in `KILL` or `pg_cancel_backend` means. A client knows its session by the id that it got
 * at the login, but after a move the server knows it by another. Spec: SIGNAL-1
 */
import { randomInt } from "node:crypto";
import { Cancels, type Landing } from "./cancels.ts";

/** No server's ids reach this range. Aliases are random, so that two connectors do not hand out the same one. */
const ALIASES = { min: 0x70_00_00_00, max: 0x7f_ff_ff_ff };
/** How many earlier ids are remembered in addition to `shownId`. */
const MAX_FORMER_IDS = 16;
/** How long ids stay known after a disconnect. A driver may close a connection first, and then cancel its statement. */
const LINGER_MS = 60_000;

/** One session's ids. Only `SessionIds` may change `at`. */
export interface Seat {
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
  at: Place | null;
  formerIds: number[];
  /** PostgreSQL's BackendKeyData in hex: the one that the client has, and the one of the current server. */
  cancelKeys?: { shown: string; current: string } | undefined;
}

/** What the other connector processes of this host know about a session. */
export type SharedSeat = Omit<Seat, "cancels">;

export interface Place {
  member: string;
  id: number;
}

export type Meaning =
  /**
   * If `id` differs from the id that was named, the result is valid only if the server has no other session with the
   * named id.
   */
  | { kind: "session"; id: number }
  /** The text has at most 128 characters and no quotes, because it is embedded in SQL. */
  | { kind: "refused"; text: string };

export function ambiguous(named: number): string {
  return `the connector refuses id ${named}: it may mean two sessions. For the one that has it on this server, write ${named} + 0`;
}

/** The sessions of one connector, on both of its ports. */
export class SessionIds {
  /** Increases when a session begins, moves or ends. */
  version = 0;
  /**
   * Records cancels in the other connector processes. Returns null if there are no others, and rejects if one does not
   * respond.
   */
  announceCancel: (places: Place[]) => Promise<Landing> | null = () => null;
  #foreign: Seat[] = [];
  readonly #seats = new Set<Seat>();
  /** The sessions by every id that they have had. */
  readonly #byId = new Map<number, Set<Seat>>();

  /**
   * Returns the id for a new client's greeting: the server's id, or an alias if the client of a moved session already
   * has that id.
   */
  toShow(id: number): number {
    const isTaken = this.#with(id).some((seat) => seat.shownId === id && seat.at?.id !== id);
    if (!isTaken) return id;
    for (;;) {
      const alias = randomInt(ALIASES.min, ALIASES.max);
      if (!this.#byId.has(alias)) return alias;
    }
  }

  add(about: Pick<Seat, "shownId" | "isReader" | "user" | "cancelKeys"> & { at: Place }): Seat {
    const seat = { ...about, cancels: new Cancels(), hasReadId: false, formerIds: [] };
    this.#seats.add(seat);
    this.version += 1;
    this.#index(seat);
    return seat;
  }

  /** `to` is null when the session has left its server. */
  move(seat: Seat, to: Place | null): void {
    if (!this.#seats.has(seat)) return;
    this.#unindex(seat);
    if (seat.at) seat.formerIds = [seat.at.id, ...seat.formerIds].slice(0, MAX_FORMER_IDS);
    seat.at = to;
    this.version += 1;
    this.#index(seat);
  }

  /** `isRunning` means that the server may still be working on a request, so the ids stay known for a while. */
  remove(seat: Seat, isRunning: boolean): void {
    this.#seats.delete(seat);
    this.version += 1;
    seat.cancels.onLanded = () => {};
    if (isRunning) setTimeout(() => this.#unindex(seat), LINGER_MS).unref();
    else this.#unindex(seat);
  }

  shared(): SharedSeat[] {
    return Array.from(this.#seats, ({ cancels: _cancels, ...seat }) => seat);
  }

  /**
   * Replaces the list of the other processes' sessions. Their ids are translated like those of this process.
   * Spec: PROC-4
   */
  setForeign(seats: SharedSeat[]): void {
    for (const seat of this.#foreign) this.#unindex(seat);
    this.#foreign = seats.map((seat) => ({ ...seat, cancels: new Cancels() }));
    for (const seat of this.#foreign) this.#index(seat);
  }

  /** Records the cancels that another process is about to send. */
  cancelAt(places: Place[]): Landing {
    return landingOfAll(places.map((at) => this.#holder(at.id, { at })?.cancels.add()));
  }

  /** Finds the session for the key of a CancelRequest, which begins with the process id. */
  withCancelKey(key: Buffer): Seat | undefined {
    const shown = key.toString("hex");
    return key.length < 4
      ? undefined
      : this.#with(key.readInt32BE(0)).find(({ cancelKeys }) => cancelKeys?.shown === shown);
  }

  resolve(named: number, asker: Seat): Meaning {
    const holder = this.#holder(named, asker);
    const [meant, rival] = this.#othersKnownAs(named, asker, holder);
    if (!meant) return { kind: "session", id: named };
    const isHeld = holder !== undefined && (holder !== asker || isKnownAs(asker, named));
    if (rival || isHeld) return { kind: "refused", text: ambiguous(named) };
    if (meant.at && meant.at.member === asker.at?.member) return { kind: "session", id: meant.at.id };
    return {
      kind: "refused",
      text: `the connector cannot reach the session with id ${named}: it is not on this server`,
    };
  }

  /**
   * Records a cancel for the session that now has this id on the sender's server. With null, it records one for every
   * other session there.
   */
  cancel(id: number | null, asker: Seat): Landing {
    const isBeside = (seat: Seat): boolean => seat !== asker && seat.at?.member === asker.at?.member;
    const seats = id === null ? [...this.#seats].filter(isBeside) : [this.#holder(id, asker)];
    return landingOfAll(seats.map((seat) => seat?.cancels.add(id !== null)));
  }

  #holder(id: number, asker: Pick<Seat, "at">): Seat | undefined {
    const holders = this.#with(id).filter(({ at }) => at?.id === id && at.member === asker.at?.member);
    return holders.find((seat) => this.#seats.has(seat)) ?? holders[0];
  }

  #othersKnownAs(named: number, asker: Seat, holder: Seat | undefined): Seat[] {
    const others = this.#with(named).filter((seat) => {
      if (seat.at?.id !== named) return true;
      // Each server assigns its own ids, so a session on another server may have this id too. A driver cancels with the
      // same account and port as the session, so only such a session can be meant.
      const isOfDriver = seat.user === asker.user && (seat.isReader === asker.isReader || !holder);
      return isOfDriver && seat.at.member !== asker.at?.member;
    });
    const known = others.filter((seat) => isKnownAs(seat, named));
    // A client that never asked for its id may still have read it, through a function or from the server's process
    // list.
    return known.length > 0 || (holder && isKnownAs(holder, named)) ? known : others;
  }

  #with(id: number): Seat[] {
    return [...(this.#byId.get(id) ?? [])];
  }

  #index(seat: Seat): void {
    for (const id of idsOf(seat)) this.#byId.set(id, (this.#byId.get(id) ?? new Set()).add(seat));
  }

  #unindex(seat: Seat): void {
    for (const id of idsOf(seat)) {
      const seats = this.#byId.get(id);
      seats?.delete(seat);
      if (seats?.size === 0) this.#byId.delete(id);
    }
  }
}

function landingOfAll(landings: (Landing | undefined)[]): Landing {
  return (hasFailed) => {
    for (const landing of landings) landing?.(hasFailed);
  };
}

function idsOf({ shownId, formerIds, at }: Seat): number[] {
  return [shownId, ...formerIds, ...(at ? [at.id] : [])];
}

function isKnownAs(seat: Seat, id: number): boolean {
  return seat.shownId === id || seat.hasReadId;
}
