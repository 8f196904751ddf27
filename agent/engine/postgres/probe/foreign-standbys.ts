/**
 * Streams that have a member's name and are not the member's. A base backup of a replica holds its `primary_conninfo`,
 * so a standby that is made from it acknowledges commits under that name.
 *
 * The primary cannot tell which of two such streams is the member, and need not: if each commit waits for one more
 * acknowledgement for each stranger, enough of them come from members.
 */
import type { LogNeed } from "#shared/domain/messages.ts";
import { isStreamOf } from "#shared/domain/successor.ts";
import type { Row } from "../connection/connection.ts";

/** Oldest first. The server compares the names without their case. */
export const STREAMS_SQL = `
  SELECT lower(application_name) AS name, pid, coalesce(host(client_addr), 'this host') AS address,
    state = 'streaming' AS acknowledges, reply_time::text AS replied,
    flush_lsn < pg_current_wal_flush_lsn() AS is_behind,
    EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid) AS has_slot
  FROM pg_stat_replication WHERE state IN ('streaming', 'catchup') ORDER BY backend_start`;

/** What the coordinator says of a member may be this old: a poll of that member's agent, and one of this one. */
const NEWS_MS = 2_000;
/** A stream that is behind, and silent for longer than a replica waits for its sender, hangs: it acknowledges nothing. */
const SILENT_MS = 6_000;

/** A member's name under which a stranger streams. */
export interface Contested {
  member: string;
  /** How many acknowledgements under that name may be a stranger's. */
  surplus: number;
  streams: { pid: number; address: string }[];
}

/** Spec: SYNC-10 */
export class Strangers {
  /** The other members, by their names in lower case. */
  readonly #members = new Map<string, string>();
  /** Names that two streams have had, and since when there is at most one. That one may be the stranger's. */
  readonly #doubted = new Map<string, number | null>();
  /** By the sender's pid: the time in its last reply, since when that is known, and whether it was seen to change. */
  #replies = new Map<unknown, { replied: unknown; sinceMs: number; isAlive: boolean }>();
  #contested: Contested[] = [];

  get contested(): readonly Contested[] {
    return this.#contested;
  }

  /** Learns of members whose names count. */
  know(members: readonly string[]): void {
    for (const member of members) this.#members.set(member.toLowerCase(), member);
  }

  /** The one stream that is left is the member's if the member itself says that it streams. */
  hear(needs: readonly LogNeed[]): void {
    this.know(needs.map(({ member }) => member));
    for (const [name, sinceMs] of this.#doubted) {
      const streams = needs.some(({ member, from }) => from !== null && isStreamOf(name, member.toLowerCase()));
      if (streams && sinceMs !== null && performance.now() - sinceMs >= NEWS_MS) this.#doubted.delete(name);
    }
  }

  /** `senders`: the names of all WAL senders of a primary. `ask` is called only if something is in doubt. */
  async look(senders: readonly string[], ask: () => Promise<Row[]>): Promise<void> {
    const isTwice = senders.some((name, at) => this.#members.has(name) && senders.indexOf(name) < at);
    const rows = isTwice || this.#doubted.size > 0 ? await ask() : [];
    this.#noteReplies(rows);
    this.#contested = rows.length + this.#doubted.size === 0 ? [] : this.#judge(rows);
  }

  /** To be called for a server that is no primary. */
  forget(): void {
    this.#doubted.clear();
    this.#contested = [];
  }

  #judge(rows: Row[]): Contested[] {
    return [...this.#members].flatMap(([name, member]): Contested[] => {
      const living = this.#withoutLeftovers(rows.filter((row) => row["name"] === name));
      if (living.length > 1) this.#doubted.set(name, null);
      else if (this.#doubted.get(name) === null) this.#doubted.set(name, performance.now());
      if (!this.#doubted.has(name) || living.length === 0) return [];
      const acknowledging = living.filter(({ acknowledges }) => acknowledges === true).length;
      const surplus = living.length > 1 ? Math.max(0, acknowledging - 1) : acknowledging;
      const streams = living.map(({ pid, address }) => ({ pid: Number(pid), address: String(address) }));
      return [{ member, surplus, streams }];
    });
  }

  #noteReplies(rows: Row[]): void {
    const before = this.#replies;
    this.#replies = new Map();
    for (const { pid, replied } of rows) {
      const known = before.get(pid);
      const isSame = known !== undefined && known.replied === replied;
      this.#replies.set(pid, isSame ? known : { replied, sinceMs: performance.now(), isAlive: known !== undefined });
    }
  }

  /**
   * Without senders that hang, and those of a connection that broke. Such a one stays until its timeout, and a member
   * without a slot is back before that.
   */
  #withoutLeftovers(streams: Row[]): Row[] {
    const newest = streams.at(-1);
    const hasSlot = streams.some(({ has_slot }) => has_slot === true);
    return streams.filter((row) => {
      const { sinceMs = 0, isAlive = false } = this.#replies.get(row["pid"]) ?? {};
      if (row["is_behind"] === true && performance.now() - sinceMs >= SILENT_MS) return false;
      return hasSlot || isAlive || row === newest || row["address"] !== newest?.["address"];
    });
  }
}

/** How many acknowledgements a commit needs, so that `k` of them come from `members` themselves. */
export function neededOf(
  { k, members }: { k: number; members: readonly string[] },
  contested: readonly Contested[],
): number {
  const counted = contested.filter(({ member }) => k > 0 && members.includes(member));
  return counted.reduce((sum, { surplus }) => sum + surplus, k);
}
