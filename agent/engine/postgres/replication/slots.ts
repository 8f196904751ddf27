/**
 * Manages the replication slots on a member's server. Every server, including a replica, has a physical slot for each
 * other member, and advances it to the position that the member is known to have reached. So whichever member becomes
 * the primary still has the WAL that the others need.
 *
 * No slot may fill the disk for a member that is gone or slow. If `max_slot_wal_keep_size` sets no limit, a slot is
 * dropped once it retains more WAL than there is free space, after its stream has been terminated. Slots are a
 * convenience, so a failure here stops nothing else.
 *
 * Every server retains the WAL for a slow replica, so without a limit that replica would fill all their disks.
 * Spec: SLOT-1
 */
import { createHash } from "node:crypto";
import { statfsSync } from "node:fs";
import { join } from "node:path";
import type { LogNeed, ProblemReport } from "#shared/domain/messages.ts";
import { lsnDistance } from "#shared/domain/position.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { getErrorCode, type Row, type ServerConnection } from "../connection/connection.ts";
import { configuredSetting, writeSetting } from "../files/configuration.ts";
import { writeDurably } from "../../../os/files.ts";
import type { PostgresOptions } from "../options.ts";
import { problemReport } from "../../engine.ts";
import { readInheritedSlots, writeInheritedSlots } from "./inherited-slots.ts";
import { SlotXminReleaser } from "./slot-xmin.ts";
import { pause, retry } from "../../../os/wait.ts";

const PREFIX = "interrex_";
const ROUND_EVERY_MS = 10_000;
/** If the members' positions have not been reported for this long, the coordinator is down or this host is cut off. */
const NO_REPORT_MS = 30_000;
const MIB = 1_048_576;
/** A slot that retains less than one segment costs no extra disk space. */
const SEGMENT_BYTES = 16 * MIB;
const DROP_TIMEOUT_MS = 2_000;
const DROP_EVERY_MS = 20;
const IN_USE = "55006";
/**
 * This file lists the slots of other consumers, such as backup tools, that the server had as the primary. Its name ends
 * in `.conf`, so that a rebuild preserves it.
 */
export const FORMER_SLOTS_FILE = "interrex.slots.conf";
const STANDBY_SLOTS = "synchronized_standby_slots";

/** The maximum length of a slot name. */
const MAX_NAME_LENGTH = 63;
const HASH_LENGTH = 16;

/**
 * Returns the name of the slot that retains WAL for a member. Slot names cannot contain dots or hyphens, so both become
 * underscores. If that could make two names collide, or the name is too long, it ends with a hash of the member's name.
 */
export function memberSlotName(member: string): string {
  const plain = `${PREFIX}${member.replaceAll(/[.-]/g, "_")}`;
  if (!member.includes(".") && plain.length <= MAX_NAME_LENGTH) return plain;
  const hash = createHash("sha256").update(member).digest("hex").slice(0, HASH_LENGTH);
  return `${plain.slice(0, MAX_NAME_LENGTH - HASH_LENGTH - 1)}_${hash}`;
}

export function isMemberSlot(name: string): boolean {
  return name.startsWith(PREFIX);
}

interface SlotState {
  name: string;
  isLogical: boolean;
  isActive: boolean;
  isLost: boolean;
  /** Whether the slot has an xmin, which keeps dead rows for its member's queries. */
  keepsRows: boolean;
  /**
   * Since PostgreSQL 17: whether this is a synchronized copy of the primary's slot, and whether it is a failover slot.
   */
  isSynced: boolean;
  isForFailover: boolean;
  restartLsn: string | null;
  heldBytes: number;
}

interface SlotRound extends SlotServer {
  inRecovery: boolean;
  /** The end of this server's WAL. */
  endLsn: string;
  /**
   * How much WAL a member's slot may retain. It is infinite if `max_slot_wal_keep_size` is set, because the server
   * enforces that itself.
   */
  maxBytes: number;
  /**
   * Whether `sync_replication_slots` is on, so that the server copies its primary's logical slots while it is a
   * standby.
   */
  copiesSlots: boolean;
  slots: SlotState[];
  freeBytes: number;
}

type QueryFn = (sql: string) => Promise<Row[]>;

export interface SlotServer {
  query: QueryFn;
  /** The connection for replication commands. */
  replication: ServerConnection;
}

export interface SlotKeeperOptions {
  options: Pick<PostgresOptions, "dataDirectory" | "stateDirectory" | "memberSlots" | "foreignSlots" | "log">;
  /** Runs `work` with dedicated connections to the server. */
  withServer: (work: (server: SlotServer) => Promise<void>) => Promise<void>;
}

const SLOTS_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    current_setting('max_slot_wal_keep_size') = '-1' AS is_unlimited,
    coalesce(current_setting('sync_replication_slots', true), 'off') = 'on' AS copies_slots,
    end_lsn::text,
    (SELECT coalesce(jsonb_agg(to_jsonb(s) || jsonb_build_object('held', pg_wal_lsn_diff(end_lsn, restart_lsn))), '[]')
      FROM pg_replication_slots s WHERE NOT temporary) AS slots
  FROM (SELECT CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    ELSE pg_current_wal_lsn() END AS end_lsn) AS log`;

/**
 * Keeps a slot for each other member and advances it, so that this server retains the WAL that they need. Spec: SLOT-1
 */
export class SlotKeeper {
  readonly #context: SlotKeeperOptions;
  #needs = "";
  #roundMs = performance.now();
  #isBusy = false;
  /** The members whose slot was dropped because they were too far behind, with the reason for the operator. */
  readonly #droppedSlots = new Map<string, string>();
  /** Maps each slot name seen so far to its member. */
  readonly #members = new Map<string, string>();
  readonly #xminReleaser: SlotXminReleaser;
  #troubles: ProblemReport[] = [];

  constructor(context: SlotKeeperOptions) {
    this.#context = context;
    this.#xminReleaser = new SlotXminReleaser(context.options.log);
  }

  get troubles(): ProblemReport[] {
    return this.#troubles;
  }

  /**
   * Takes the WAL positions that the other members need, and updates the slots in the background when a round is due.
   * Never blocks or throws.
   */
  keep(needs: readonly LogNeed[]): void {
    const members = needs.map(({ member, from }) => `${member}${from === null ? "" : "+"}`).join();
    if (performance.now() - this.#roundMs < ROUND_EVERY_MS && members === this.#needs) return;
    if (this.#startRound((server) => this.#round(server, needs))) this.#needs = members;
  }

  /**
   * Checks that the members' slots do not fill the disk, but only if `keep` has not updated them for `NO_REPORT_MS`.
   * The slots do not advance while the coordinator reports no positions. Call this regularly.
   */
  watch(): void {
    if (performance.now() - this.#roundMs >= NO_REPORT_MS) this.#startRound((server) => this.#checkDiskSpace(server));
  }

  /** Starts a round in the background. Returns false if another one is still running. */
  #startRound(round: (server: SlotServer) => Promise<void>): boolean {
    if (this.#isBusy) return false;
    this.#isBusy = true;
    this.#roundMs = performance.now();
    const { options, withServer } = this.#context;
    withServer(round)
      .catch((error: unknown) => options.log.debug({ code: getErrorCode(error) }, "the slots were not looked at"))
      .finally(() => {
        this.#isBusy = false;
      });
    return true;
  }

  async #round(server: SlotServer, needs: readonly LogNeed[]): Promise<void> {
    const { dataDirectory, memberSlots } = this.#context.options;
    const { query } = server;
    const [row] = await query(SLOTS_SQL);
    if (!row) return;
    const round = { ...parseRound(row, dataDirectory), ...server };
    const wanted = memberSlots === true ? needs : [];
    const names = new Set(wanted.map(({ member }) => memberSlotName(member)));
    for (const { name, isActive } of round.slots) {
      if (isMemberSlot(name) && !names.has(name) && !isActive) await this.#drop(query, name);
    }
    const own: (ProblemReport | null)[] = [];
    // A failure for one member must not skip the others.
    for (const need of wanted) own.push(await this.#maintainMemberSlot(need, round).catch(() => null));
    await this.#releaseRows(round);
    const foreign = await this.#maintainForeignSlots({ ...round, slots: await this.#dropInherited(round, needs) });
    if (memberSlots === true && round.copiesSlots) await this.#updateSynchronizedStandbySlots(wanted, round);
    this.#troubles = [...own, ...foreign].filter((problem) => problem !== null);
  }

  async #checkDiskSpace(server: SlotServer): Promise<void> {
    const [row] = await server.query(SLOTS_SQL);
    if (!row) return;
    const round = { ...parseRound(row, this.#context.options.dataDirectory), ...server };
    const added: ProblemReport[] = [];
    for (const { name } of round.slots.filter((slot) => isMemberSlot(slot.name))) {
      const member = this.#members.get(name) ?? name.slice(PREFIX.length).replaceAll("_", "-");
      const problem = await this.#maintainMemberSlot({ member, from: null }, round, name).catch(() => null);
      if (problem && !this.#troubles.some(({ detail }) => detail === problem.detail)) added.push(problem);
    }
    this.#troubles = [...this.#troubles, ...added];
    await this.#releaseRows(round);
  }

  #releaseRows({ slots, inRecovery, replication }: SlotRound): Promise<void> {
    const own = slots.filter(({ name }) => isMemberSlot(name));
    return this.#xminReleaser.release(own, { inRecovery, replication });
  }

  async #maintainMemberSlot(
    { member, from }: LogNeed,
    round: SlotRound,
    name = memberSlotName(member),
  ): Promise<ProblemReport | null> {
    const { query, slots, endLsn, maxBytes } = round;
    this.#members.set(name, member);
    const slot = slots.find((each) => each.name === name);
    const lagBytes = from === null ? Number.POSITIVE_INFINITY : Number(lsnDistance(endLsn, from));
    if (!slot) {
      // A dropped slot is not recreated until the member has caught up enough, because it would soon be dropped again.
      const isTooFar = this.#droppedSlots.has(member) && (from === null || lagBytes > maxBytes);
      const refusal = isTooFar ? null : await this.#create(query, name);
      return refusal ?? this.#reportDroppedSlot(member);
    }
    const aheadBytes = from === null ? -1n : lsnDistance(from, slot.restartLsn ?? "0/0");
    if (slot.isActive || aheadBytes >= 0n) this.#droppedSlots.delete(member);
    const heldBytes = Math.min(slot.heldBytes, lagBytes);
    if (slot.isLost) {
      await this.#drop(query, name);
      this.#droppedSlots.set(member, `${member} lacks more WAL than max_slot_wal_keep_size allows`);
    } else if (heldBytes > maxBytes) {
      await (slot.isActive ? this.#dropActive(query, name) : this.#drop(query, name));
      const [held, free] = [heldBytes, round.freeBytes].map(toMib);
      this.#droppedSlots.set(
        member,
        `the slot of ${member} held back ${held} MiB of WAL, with ${free} MiB free on the disk`,
      );
    } else if (aheadBytes > 0n && !slot.isActive) {
      await query(`SELECT pg_replication_slot_advance('${name}', '${from}')`);
    }
    return this.#reportDroppedSlot(member);
  }

  /**
   * Reports a member whose slot was dropped. The problem lasts until a slot again retains all the WAL that the member
   * needs.
   */
  #reportDroppedSlot(member: string): ProblemReport | null {
    const reason = this.#droppedSlots.get(member);
    return reason === undefined ? null : problemReport("slot-let-go", reason);
  }

  async #create(query: QueryFn, name: string): Promise<ProblemReport | null> {
    try {
      await query(`SELECT pg_create_physical_replication_slot('${name}', true)`);
      return null;
    } catch (error) {
      // The error is duplicate_object: the member has created the slot itself in the meantime.
      if (getErrorCode(error) === "42710") return null;
      return problemReport("slot-refused", `${name}: ${error instanceof Error ? error.message : String(error)}`);
    }
  }

  /**
   * Drops the previous failover manager's slots once every member is known to be replicating, or before they fill the
   * disk. Returns the remaining slots. Spec: FOUND-14
   */
  async #dropInherited({ query, slots, maxBytes }: SlotRound, needs: readonly LogNeed[]): Promise<SlotState[]> {
    const { stateDirectory } = this.#context.options;
    const inherited = stateDirectory === undefined ? [] : readInheritedSlots(stateDirectory);
    if (stateDirectory === undefined || inherited.length === 0) return slots;
    const isObsolete = ({ name, isActive, heldBytes }: SlotState): boolean =>
      inherited.includes(name) && !isActive && (needs.every(({ from }) => from !== null) || heldBytes > maxBytes);
    for (const { name } of slots.filter(isObsolete)) await this.#drop(query, name);
    const left = slots.filter((slot) => !isObsolete(slot));
    const names = inherited.filter((name) => left.some((slot) => slot.name === name));
    if (names.length < inherited.length) writeInheritedSlots(stateDirectory, names);
    return left;
  }

  /**
   * Handles foreign slots, such as those of a backup tool or a logical consumer. It records them on a primary, may drop
   * them once the server is a standby, and reports those that retain too much WAL.
   */
  async #maintainForeignSlots({
    query,
    inRecovery,
    copiesSlots,
    slots,
    freeBytes,
  }: SlotRound): Promise<ProblemReport[]> {
    const { dataDirectory, foreignSlots } = this.#context.options;
    const foreign = slots.filter(({ name, isSynced }) => !isMemberSlot(name) && !isSynced);
    const path = join(dataDirectory, FORMER_SLOTS_FILE);
    if (!inRecovery) {
      const names = foreign.map(({ name }) => `${name}\n`).join("");
      if ((readIfExists(path) ?? "") !== names) writeDurably(path, names);
    }
    const former = new Set(inRecovery ? (readIfExists(path) ?? "").split("\n") : []);
    const troubles: ProblemReport[] = [];
    for (const { name, isActive, isLogical, isForFailover, heldBytes } of foreign) {
      // The server synchronizes the new primary's slot only after its own slot of the same name is dropped.
      const blocksSync = copiesSlots && isForFailover;
      if (!isActive && former.has(name) && (foreignSlots === "drop" || blocksSync)) await this.#drop(query, name);
      else if (heldBytes >= (inRecovery && !isActive ? SEGMENT_BYTES : Math.max(SEGMENT_BYTES, freeBytes))) {
        const what = `${isLogical ? "logical" : "physical"} slot ${name} holds back ${toMib(heldBytes)} MiB of WAL`;
        troubles.push(problemReport(isActive ? "slot-consumer-lags" : "slot-holds-log", what, [name]));
      }
    }
    return troubles;
  }

  /**
   * Sets `synchronized_standby_slots`, so that logical consumers get no WAL that a failover could still lose. The
   * server waits for every slot in that list, forever if its replica is down. So only the slots of streaming replicas
   * are listed.
   */
  async #updateSynchronizedStandbySlots(needs: readonly LogNeed[], { query, inRecovery }: SlotRound): Promise<void> {
    if (inRecovery) return;
    const { dataDirectory } = this.#context.options;
    const streaming = needs.filter(({ member, from }) => from !== null && !this.#droppedSlots.has(member));
    const value = streaming.map(({ member }) => memberSlotName(member)).join(",");
    if ((configuredSetting(dataDirectory, STANDBY_SLOTS) ?? null) === value) return;
    if (writeSetting(dataDirectory, { name: STANDBY_SLOTS, value })) await query("SELECT pg_reload_conf()");
  }

  /** Terminates the WAL sender that uses the slot, and drops the slot before the replica reconnects. */
  async #dropActive(query: QueryFn, name: string): Promise<void> {
    const deadline = new Deadline(DROP_TIMEOUT_MS);
    const drop = async () => {
      // This may take several attempts. A WAL sender first sends an error to its replica, and blocks on that if the
      // replica is not reading.
      await query(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '${name}'`);
      await pause(DROP_EVERY_MS);
      await this.#drop(query, name);
    };
    await retry({ everyMs: 0, deadline }, drop, (error) => getErrorCode(error) === IN_USE);
  }

  async #drop(query: QueryFn, name: string): Promise<void> {
    await query(`SELECT pg_drop_replication_slot('${name}')`);
    this.#context.options.log.info({ slot: name }, "a replication slot was dropped");
  }
}

function parseRound(row: Row, dataDirectory: string): Omit<SlotRound, keyof SlotServer> {
  const { bavail, bsize } = statfsSync(join(dataDirectory, "pg_wal"));
  const freeBytes = bavail * bsize;
  const inRecovery = row["in_recovery"] === true;
  return {
    inRecovery,
    endLsn: String(row["end_lsn"]),
    maxBytes: row["is_unlimited"] === true ? Math.max(SEGMENT_BYTES, freeBytes) : Number.POSITIVE_INFINITY,
    copiesSlots: row["copies_slots"] === true,
    slots: (row["slots"] as Row[]).map((slot) => ({
      name: String(slot["slot_name"]),
      isLogical: slot["slot_type"] === "logical",
      isActive: slot["active"] === true,
      isLost: slot["wal_status"] === "lost",
      keepsRows: (slot["xmin"] ?? slot["catalog_xmin"] ?? null) !== null,
      // After a promotion a synchronized slot is an ordinary one, but `synced` stays true.
      isSynced: slot["synced"] === true && inRecovery,
      isForFailover: slot["failover"] === true,
      restartLsn: typeof slot["restart_lsn"] === "string" ? slot["restart_lsn"] : null,
      heldBytes: Number(slot["held"] ?? 0),
    })),
    freeBytes,
  };
}

function toMib(bytes: number): number {
  return Math.round(bytes / MIB);
}
