/** What a poll reports about the member's server. */
import * as z from "zod";
import type { ReceivedCode } from "../problems/meanings.ts";
import { zCount, zEndpoint, zEngine, zLogPoint, zLsn, zName, zPosition, zSyncSet, zText } from "./common.ts";
import { GUARANTEES, MAX_CLIENTS, MAX_ERRANT, MAX_HEALTH_REPORT } from "./limits.ts";

export type ServerReport = z.infer<typeof zServerReport>;
const zServerReport = z.discriminatedUnion("state", [
  z.strictObject({ state: z.literal("stopped") }),
  z.strictObject({ state: z.literal("starting") }),
  z.strictObject({ state: z.literal("unresponsive") }),
  /** `inRecovery`: read-only and able to replicate. `writable`: accepts a client's writes at this moment. */
  z.strictObject({ state: z.literal("running"), inRecovery: z.boolean(), writable: z.boolean() }),
]);

/** The state of the server's replication receiver (the WAL receiver, or the I/O thread). */
export type Receiver = z.infer<typeof zReceiver>;
const zReceiver = z.discriminatedUnion("state", [
  z.strictObject({ state: z.literal("streaming"), upstream: zName.nullable() }),
  /** Configured to follow `upstream`, but not receiving. The received position does not change until it streams again. */
  z.strictObject({ state: z.literal("ended"), upstream: zName.nullable() }),
  /** Stopped by the `freeze` command of operation `op`, in a way that survives a restart. */
  z.strictObject({ state: z.literal("frozen"), op: zCount }),
  /** Follows no server. */
  z.strictObject({ state: z.literal("none") }),
]);

const zDetail = zText(MAX_HEALTH_REPORT.detail);
const zObjectNames = z.array(zText(MAX_HEALTH_REPORT.name)).max(MAX_HEALTH_REPORT.names);
const zGuarantees = z.array(z.enum(GUARANTEES)).max(GUARANTEES.length);

/** A problem that an agent has found with its server. The message texts are in `problems/servers.ts`. */
export type ProblemReport = z.infer<typeof zProblemReport>;
export const zProblemReport = z.strictObject({
  /** A stable code, such as `login-refused` or `replay-paused`. */
  code: zText(64) as z.ZodType<ReceivedCode>,
  /** What was observed, for people; the server's own message if there is one. */
  detail: zDetail,
  /** The settings, standbys or slots that the problem is about. */
  names: zObjectNames.optional(),
  /** The remedy, if only the agent can know it. */
  remedy: zDetail.optional(),
  /** The guarantees that do not hold while the problem lasts. */
  breaks: zGuarantees.optional(),
});

/** A required condition of the server that somebody else changed, and that the agent has restored. */
export type Repair = z.infer<typeof zRepair>;
const zRepair = z.strictObject({
  /** Counts the repairs since the agent's start, from 1. */
  seq: zCount,
  code: zText(64),
  /** What was found and what was done, for people. */
  detail: zDetail,
  /** The guarantees that did not hold until the repair. */
  breaks: zGuarantees,
  /** An upper bound on how long the condition was broken, counted from when it was last seen to hold. */
  gapMs: zCount,
});

/** The client sessions of a primary that come from one address. */
export type ClientGroup = z.infer<typeof zClientGroup>;
const zClientGroup = z.strictObject({
  /** As the server shows it. Empty for the Unix socket. */
  address: zText(MAX_CLIENTS.text),
  /** The names of the users, separated by commas. */
  users: zText(MAX_CLIENTS.text),
  count: zCount,
  lasting: zCount,
});

/** `statement` has the transaction's statements, cut off before their first values, or the tables that it changed. */
export type ErrantTransaction = z.infer<typeof zErrantTransaction>;
const zErrantTransaction = z.strictObject({ gtid: zText(MAX_ERRANT.gtid), statement: zText(MAX_ERRANT.statement) });

export type Errant = z.infer<typeof zErrant>;
const zErrant = z.strictObject({
  count: zCount,
  /** The GTIDs of all errant transactions, as ranges. */
  gtids: zText(MAX_ERRANT.gtids),
  /** The first few transactions. Those that may have changed data come first. */
  listed: z.array(zErrantTransaction).max(MAX_ERRANT.listed),
  /** How many transactions were not read, because their binary log is purged or encrypted, or there are too many. */
  unread: zCount,
  /** Whether all transactions were read, and none of them changed data. */
  isHarmless: z.boolean(),
});

/** The number of unlogged tables that have rows, and the first few of them as `DATABASE.SCHEMA.TABLE`. */
export type UnloggedTables = z.infer<typeof zUnloggedTables>;
const zUnloggedTables = z.strictObject({ count: zCount, names: zObjectNames });

/** What an agent knows about its server besides state and position. */
export type ServerHealth = z.infer<typeof zHealth>;
const zHealth = z.strictObject({
  /** The problems that the agent currently finds with its server. */
  troubles: z.array(zProblemReport).max(MAX_HEALTH_REPORT.count),
  /** How long the agent's own test commit has been waiting on this primary; null if none is waiting. */
  commitWaitMs: z.number().min(0).nullable(),
  /** For how long this primary's commits have waited, while none was acknowledged. Absent below `MIN_ACK_WAIT_MS`. */
  ackWaitMs: zCount.optional(),
  /** How long this primary has not responded to new connections; absent while it responds. */
  acceptWaitMs: zCount.optional(),
  /** How long this replica's agent has been unable to connect to an upstream that it had reached before. */
  upstreamWaitMs: zCount.optional(),
  /** The address that the agent has been trying during `upstreamWaitMs`. */
  unreached: zEndpoint.optional(),
  /** How long the disk of the data directory, or of the binary log, has been completely full. */
  noSpaceMs: zCount.optional(),
  /** A disk of the server is full, or was so recently that the server may still be waiting for space. */
  wasDiskFull: z.boolean().optional(),
  clients: z.array(zClientGroup).max(MAX_CLIENTS.addresses).optional(),
  /** The oldest position that this server still has on disk. A replica that needs earlier log cannot stream from it. */
  logStart: zLsn.nullable(),
  /** How many bytes of the log contain no records, because the latest log files were switched before they were full. */
  paddingBytes: zCount,
  /**
   * Where those bytes without records (the padding) end, if records follow them. If there are two stretches of padding,
   * the records between them count as following the padding. If this is absent, the padding ends at the position.
   */
  paddingEnd: zLsn.optional(),
  /** How many bytes before the position belong to an incomplete record, which ends after the position. */
  partialBytes: zCount.optional(),
  /** How many transactions this replica lacks that its primary has but never logged, so that no stream delivers them. */
  unlogged: zCount.optional(),
  /** The highest timeline above the server's own that its agent has found in the WAL archive. */
  archivedTimeline: zCount.optional(),
  /** Increases while this replica receives its upstream's binary log, even in the middle of a transaction. */
  streamOffset: zCount.optional(),
  /** PostgreSQL's logical replication slots. A replica lists only the usable copies of its primary's slots. */
  logicalSlots: zObjectNames.optional(),
  /** Present on a delayed replica. `awaited` means that it cannot stream until it has applied what it has received. */
  delay: z.enum(["set", "awaited"]).optional(),
  /** Present on a PostgreSQL primary that has such tables. */
  unloggedTables: zUnloggedTables.optional(),
  /** A commit before this position has ended its wait, although no replica has acknowledged it. */
  cancelledUntil: zLsn.optional(),
  /** How long the server has been starting, and how many bytes it has read and written in that time. */
  start: z.strictObject({ forMs: zCount, bytes: zCount }).optional(),
  /** The latest repairs, oldest first. */
  repairs: z.array(zRepair).max(MAX_HEALTH_REPORT.repairs).optional(),
  /** The transactions that this server has and the primary named in `Reply.diverged` does not. */
  errant: zErrant.optional(),
});

export type MemberServerReport = z.infer<typeof zMemberServerReport>;
export const zMemberServerReport = z.strictObject({
  /**
   * The phase of the member's state machine. In `observing` the member is not bootstrapped yet. In `closed` its server is
   * read-only or down. `opening`, `open` and `fencing` each belong to an epoch.
   */
  phase: z.enum(["observing", "closed", "opening", "open", "fencing"]),
  endpoint: zEndpoint,
  engine: zEngine,
  engineVersion: zText(64),
  systemId: zText(32).nullable(),
  report: zServerReport,
  /** The newest known position; null until the server has responded once. */
  position: zPosition.nullable(),
  /** Whether `position` is the true end of the log. It is not while the server may have log that it has not read yet. */
  isWhole: z.boolean(),
  /** The furthest position that this data directory was seen to reach, as its agent remembers it; null if unknown. */
  furthest: zPosition.nullable(),
  /** How far the log is applied, as a number in the form of `positionNumber`. */
  applied: z.number().nullable(),
  /** The age of the newest applied change; 0 if everything that was received is applied. */
  latencyMs: z.number().nullable(),
  receiver: zReceiver,
  /**
   * The newest nonce that the agent had when it began this probe of the server. It proves that the probe was made after
   * the reply with that nonce. Null before the first nonce.
   */
  lookedAfter: zText(100).nullable(),
  /**
   * The start of the last shutdown checkpoint, if the server was shut down cleanly. Everything that clients wrote comes
   * before it. Null while the server runs, and after a crash.
   */
  shutdownLsn: zLsn.nullable(),
  /**
   * The end of a dead server's log, read from its files. After a crash `position` is the same; after a clean
   * shutdown that is the start of the shutdown checkpoint. Null while the server runs, and if the log could not be read.
   */
  tail: zLogPoint.nullable(),
  /**
   * Whether a switch blocks client sessions: `shut` while the agent terminates every one of them. Replication
   * continues. This is unrelated to the lease firewall (`hasLeaseDoor`).
   */
  door: z.enum(["open", "shut"]),
  /** A rebuild of the data directory was begun and not finished: nothing in it can be trusted. */
  isDamaged: z.boolean(),
  /** The sync set that every process of the server was seen to use since its last start; null if there was none. */
  sync: zSyncSet.nullable(),
  /**
   * Whether the server was seen to accept writes outside a reign, for example after a manual promotion. Its log may
   * then hold records that no other server has, under a timeline number that other servers also use. Only a rebuild
   * clears this.
   */
  wroteOutsideReign: z.boolean(),
  health: zHealth,
});
