/**
 * Detects foreign standbys: servers that stream under a member's name without being that member. A base backup of a
 * replica contains its `primary_conninfo`, so a standby made from it acknowledges commits under the replica's name.
 *
 * The primary cannot tell which of two such streams is the member, and does not need to. If each commit waits for one
 * extra acknowledgement per foreign standby, enough acknowledgements come from members.
 */
import type { LogNeed } from "#shared/domain/messages.ts";
import { isMemberStream } from "#shared/domain/host-replacement.ts";
import type { Row } from "../connection/connection.ts";

/**
 * Lists the streams, oldest first. Names are in lower case, because the server compares standby names
 * case-insensitively.
 */
export const STREAMS_SQL = `
  SELECT lower(application_name) AS name, pid, coalesce(host(client_addr), 'this host') AS address,
    state = 'streaming' AS acknowledges, reply_time::text AS replied,
    flush_lsn < pg_current_wal_flush_lsn() AS is_behind,
    EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid) AS has_slot
  FROM pg_stat_replication WHERE state IN ('streaming', 'catchup') ORDER BY backend_start`;

/**
 * The coordinator's information about a member can be this old: one poll of that member's agent, plus one poll of this
 * agent.
 */
const MAX_REPORT_AGE_MS = 2_000;
/**
 * A stream that is behind, and silent for longer than a replica waits for its WAL sender, is hung and acknowledges
 * nothing.
 */
const SILENT_MS = 6_000;

/** A member's name that a foreign standby may be using. */
export interface ContestedName {
  member: string;
  /** How many of the acknowledgements under this name may come from foreign standbys. */
  surplus: number;
  streams: { pid: number; address: string }[];
}

/**
 * Tracks the streams that use a member's name without being that member, so that their acknowledgements do not count as
 * the member's. Spec: SYNC-10
 */
export class ForeignStandbys {
  /** The other members, by their names in lower case. */
  readonly #members = new Map<string, string>();
  /**
   * The names that two streams have used at the same time. Such a name stays in doubt when only one stream is left,
   * because that may be the foreign one. The value is the time since which at most one is left, or null while there are
   * several.
   */
  readonly #doubted = new Map<string, number | null>();
  /**
   * For each WAL sender's pid: the `reply_time` of its standby, when that value was first seen, and whether it has ever
   * changed.
   */
  #replies = new Map<unknown, { replied: unknown; sinceMs: number; isAlive: boolean }>();
  #contested: ContestedName[] = [];

  get contested(): readonly ContestedName[] {
    return this.#contested;
  }

  /** Adds members whose names are to be watched. */
  addMembers(members: readonly string[]): void {
    for (const member of members) this.#members.set(member.toLowerCase(), member);
  }

  /**
   * Ends the doubt about a name if the coordinator knows its member's replication position. That member is streaming,
   * so the one remaining stream under its name is its own.
   */
  applyReports(needs: readonly LogNeed[]): void {
    this.addMembers(needs.map(({ member }) => member));
    for (const [name, sinceMs] of this.#doubted) {
      const streams = needs.some(({ member, from }) => from !== null && isMemberStream(name, member.toLowerCase()));
      if (streams && sinceMs !== null && performance.now() - sinceMs >= MAX_REPORT_AGE_MS) this.#doubted.delete(name);
    }
  }

  /**
   * Updates the contested names. `senders` has the names of all WAL senders of the primary. `query` runs STREAMS_SQL,
   * and is called only if a name is duplicated or in doubt.
   */
  async update(senders: readonly string[], query: () => Promise<Row[]>): Promise<void> {
    const hasDuplicate = senders.some((name, at) => this.#members.has(name) && senders.indexOf(name) < at);
    const rows = hasDuplicate || this.#doubted.size > 0 ? await query() : [];
    this.#recordReplies(rows);
    this.#contested = rows.length + this.#doubted.size === 0 ? [] : this.#findContested(rows);
  }

  /** Call this when the server is not a primary. */
  forget(): void {
    this.#doubted.clear();
    this.#contested = [];
  }

  #findContested(rows: Row[]): ContestedName[] {
    return [...this.#members].flatMap(([name, member]): ContestedName[] => {
      const active = this.#withoutLeftovers(rows.filter((row) => row["name"] === name));
      if (active.length > 1) this.#doubted.set(name, null);
      else if (this.#doubted.get(name) === null) this.#doubted.set(name, performance.now());
      if (!this.#doubted.has(name) || active.length === 0) return [];
      const acknowledging = active.filter(({ acknowledges }) => acknowledges === true).length;
      const surplus = active.length > 1 ? Math.max(0, acknowledging - 1) : acknowledging;
      const streams = active.map(({ pid, address }) => ({ pid: Number(pid), address: String(address) }));
      return [{ member, surplus, streams }];
    });
  }

  #recordReplies(rows: Row[]): void {
    const before = this.#replies;
    this.#replies = new Map();
    for (const { pid, replied } of rows) {
      const known = before.get(pid);
      const isSame = known !== undefined && known.replied === replied;
      this.#replies.set(pid, isSame ? known : { replied, sinceMs: performance.now(), isAlive: known !== undefined });
    }
  }

  /**
   * Leaves out WAL senders that hang or whose connection broke. Such a sender stays until `wal_sender_timeout`. A
   * member without a slot reconnects before that, and its two senders would look like a foreign standby.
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

/**
 * Returns how many acknowledgements a commit must wait for, so that at least `k` come from `members` themselves. If the
 * set has no member to spare, commits therefore also wait for a slow foreign standby. Spec: SYNC-10
 */
export function countRequiredAcks(
  { k, members }: { k: number; members: readonly string[] },
  contested: readonly ContestedName[],
): number {
  const counted = contested.filter(({ member }) => k > 0 && members.includes(member));
  return counted.reduce((sum, { surplus }) => sum + surplus, k);
}
