/** A client knows its connection by the id in its first greeting, and names that in KILL. Spec: KEEP-1 */

/** Ids from here on are the connector's own. */
const FIRST_ALIAS = 0x70_00_00_00;
const ALIASES = 0x0f_ff_ff_ff;
/** No connection has it. */
const UNKNOWN = 0;

export interface Seat {
  readonly shownId: number;
  readonly user: string;
  /** Where the session is now, and its id there. */
  member: string;
  id: number;
  hasMoved: boolean;
}

/** Of the kept sessions of one connector. */
export class ConnectionIds {
  readonly #seats = new Map<number, Set<Seat>>();
  #aliases = 0;

  /** The id for a new client's greeting: the server's, unless a session that has moved is known by that. */
  toShow(id: number): number {
    if (![...(this.#seats.get(id) ?? [])].some(({ hasMoved }) => hasMoved)) return id;
    this.#aliases = (this.#aliases + 1) % ALIASES;
    return FIRST_ALIAS + this.#aliases;
  }

  add(seat: Seat): void {
    this.#seats.set(seat.shownId, (this.#seats.get(seat.shownId) ?? new Set()).add(seat));
  }

  delete(seat: Seat): void {
    const seats = this.#seats.get(seat.shownId);
    seats?.delete(seat);
    if (seats?.size === 0) this.#seats.delete(seat.shownId);
  }

  /** What a KILL of `asker` means. Drivers use the session's own account; others have the id from the server's list. */
  resolve(shownId: number, asker: Seat): number {
    const seats = [...(this.#seats.get(shownId) ?? [])];
    const [seat, rival] = seats.filter(({ user, member }) => user === asker.user && member === asker.member);
    return rival ? UNKNOWN : (seat?.id ?? shownId);
  }
}
