/**
 * The schemas of the messages between an agent and the coordinator: the poll and its reply.
 *
 * Every time in a reply is a duration that the agent counts from sending the poll. Clock times of different hosts are
 * never compared.
 */
import type { ReceivedCode } from "../domain/problems/meanings.ts";
import * as z from "zod";
import { MAX_AGENT_KEYS, STREAM_TAG } from "../domain/host-replacement.ts";
import { MAX_ARCHIVE_REPORT } from "../domain/archive.ts";
import { MAX_REBUILD_REPORT } from "../domain/auto-rebuild.ts";
import { MAX_FORECAST_ENTRIES } from "../domain/cut-forecast.ts";
import { MAX_CLIENTS } from "../domain/direct-sessions.ts";
import { MAX_ERRANT } from "../domain/errant.ts";
import {
  GUARANTEES,
  MAX_RESULT_TEXT,
  MAX_HEALTH_REPORT,
  UNKNOWN_HEALTH,
  type Command,
  MAX_LOCAL_REIGNS,
  type Poll,
  type PromiseRequest,
  type ReaderRequest,
  type Reply,
} from "../domain/messages.ts";
import { MAX_JOURNAL_ENTRIES, OUTAGE_CAUSES } from "../domain/local-events.ts";
import { MAX_TRANSACTIONS } from "../domain/transactions.ts";
import { NAME_PATTERN, NAME_RULE } from "../domain/names.ts";
import { MAX_FENCE_MS, MAX_PROMISE_MS } from "../domain/settings.ts";
import { MAX_WARNINGS } from "../domain/warnings.ts";
import { BACKUP_TOOLS } from "../domain/backup.ts";
import { MAX_CHECK } from "../domain/host-check.ts";
import { JOB_KINDS, MAX_JOB_TEXT } from "../domain/jobs.ts";
import { zConfigOrder, zConfigReport } from "./config.ts";
import { zProfileOrder, zProfileReport } from "./server-profile.ts";
import { zSecretsOrder, zSecretsReport } from "./rotation.ts";
import { MANAGER_STATES, MAX_WATCH } from "../domain/watch.ts";
import { PROCESS_NAMES, PROCESS_PROBLEMS } from "../domain/processes.ts";
import { EXIT_SIGNS } from "../domain/server-exit.ts";

export const zName = z.string().regex(NAME_PATTERN, { error: `must be ${NAME_RULE}` });
const zCount = z.int().min(0);
/** Timelines as PostgreSQL counts them: 32 bits, from 1. */
const zTimeline = z.int().min(1).max(0xffff_ffff);
const zLsn = z.string().regex(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/, { error: "must be an LSN such as 0/3000060" });
const zLogPoint = z.strictObject({ timeline: zTimeline, lsn: zLsn });
const zId = z.string().min(1).max(100);
const zHostAddress = z.string().min(1).max(255);
const zPort = z.int().min(1).max(65_535);

export const zClocks = z.strictObject({ monoMs: z.number(), bootMs: z.number(), wallMs: z.number() });

const zEngine = z.enum(["postgres", "mariadb", "mysql"]);

export const zPosition = z.strictObject({
  engine: zEngine,
  systemId: z.string().regex(/^[0-9]{1,20}$/),
  timeline: zTimeline,
  lsn: zLsn,
  history: z.array(z.strictObject({ timeline: zTimeline, endLsn: zLsn })).max(1_000),
  /** The newest errant transaction: one that was written directly on a replica, and that no other server has. */
  own: z.string().min(1).max(64).optional(),
});

/** The replicas of which `k` must acknowledge each commit. */
export const zSyncSet = z.strictObject({ version: zCount, k: zCount, members: z.array(zName).max(100) });

/** The server as its agent sees it. */
export const zServerReport = z.discriminatedUnion("state", [
  z.strictObject({ state: z.literal("stopped") }),
  z.strictObject({ state: z.literal("starting") }),
  z.strictObject({ state: z.literal("unresponsive") }),
  z.strictObject({
    state: z.literal("running"),
    /** In recovery, that is read-only and able to replicate. */
    inRecovery: z.boolean(),
    /** Accepts a client's writes at this moment. */
    writable: z.boolean(),
  }),
]);

/** Where clients and replicas reach the server. */
export const zEndpoint = z.strictObject({ host: zHostAddress, port: zPort });

export const zServerKey = z.strictObject({ hash: z.base64url().length(43).nullable(), isFromSetup: z.boolean() });

/** The state of the server's incoming replication. */
export const zReceiver = z.discriminatedUnion("state", [
  /** Receiving from `upstream`. */
  z.strictObject({ state: z.literal("streaming"), upstream: zName.nullable() }),
  /** Told to follow `upstream`, but not receiving. What it has received is final until it streams again. */
  z.strictObject({ state: z.literal("ended"), upstream: zName.nullable() }),
  /** Stopped durably by a freeze of operation `op`. */
  z.strictObject({ state: z.literal("frozen"), op: zCount }),
  /** Follows no server. */
  z.strictObject({ state: z.literal("none") }),
]);

/** The phase of the member's state machine. */
export const zMemberPhase = z.enum(["observing", "closed", "opening", "open", "fencing"]);

/** Why the member's last reign ended, as its own agent saw it. */
export const zReleaseCause = z.enum([
  "server-died",
  "lease-lost",
  "commanded",
  "found-in-recovery",
  "promotion-failed",
  "unexpectedly-writable",
  "log-lost",
  "none",
]);

const zClientText = z.string().max(MAX_TRANSACTIONS.text);
export const zTransaction = z.strictObject({
  session: zCount,
  user: zClientText,
  database: zClientText,
  client: zClientText,
  ageMs: zCount,
  isIdle: z.boolean(),
});
const zTransactionOrder = z.discriminatedUnion("kind", [
  z.strictObject({ kind: z.literal("wait"), minAgeMs: zCount, forMs: zCount }),
  z.strictObject({ kind: z.literal("terminate"), minAgeMs: zCount }),
  z.strictObject({ kind: z.literal("await-rollback"), forMs: zCount }),
]);

export const zCommandResult = z.strictObject({
  id: zId,
  op: zCount,
  outcome: z.enum(["accepted", "done", "failed", "refused"]),
  /** A stable code for a failure or refusal; empty otherwise. */
  code: z.string().max(64),
  /** What the task has found or counted; empty otherwise. */
  value: z.string().max(MAX_RESULT_TEXT.value),
  /** For people; no decision depends on it. */
  detail: z.string().max(MAX_RESULT_TEXT.detail),
  transactions: z.strictObject({ count: zCount, oldest: z.array(zTransaction).max(MAX_TRANSACTIONS.named) }).optional(),
});

const zCutCount = z.strictObject({ reason: z.string().regex(/^[a-z-]{1,64}$/), count: zCount });

const zGroupText = z.string().max(MAX_CLIENTS.text);

/** The connector that this agent runs. */
export const zConnectorReport = z.strictObject({
  /** The connector's process. */
  pid: zCount,
  state: z.enum(["online", "offline", "on-hold"]),
  /** How many connections were accepted since the connector started, and how many of them are open. */
  created: zCount,
  active: zCount,
  /** The same, for each member that served them. */
  targets: z.array(z.strictObject({ member: zName, created: zCount, active: zCount })).max(100),
  /** The host's addresses, and the most sessions that the connector has recently had with one server. */
  origin: z.strictObject({ addresses: z.array(zGroupText).max(MAX_CLIENTS.addresses), peak: zCount }).optional(),
  /** With `keep_sessions`: what happened to the sessions in the latest switch or failover. */
  sessions: z
    .strictObject({
      epoch: zCount,
      preparedFor: zCount.optional(),
      leaving: zCount,
      parked: zCount,
      moved: zCount,
      cut: z.array(zCutCount).max(50),
    })
    .optional(),
  /** The open sessions that a switch would cut. */
  forecast: z
    .strictObject({
      keepsSessions: z.boolean(),
      wouldCut: z.array(zCutCount.extend({ target: zName.optional() })).max(MAX_FORECAST_ENTRIES),
      /** The writers' sessions that a failover without loss would keep or cut. */
      failover: z.strictObject({ kept: zCount, cut: z.array(zCutCount).max(50) }).optional(),
    })
    .optional(),
  /** How far the connector has come in the switch that holds its clients. */
  round: z.strictObject({ number: zCount, stalledMs: zCount }).optional(),
});

const zFinding = { code: z.string().max(64), detail: z.string().max(MAX_HEALTH_REPORT.detail) };
const zGuarantees = z.array(z.enum(GUARANTEES)).max(GUARANTEES.length);

const zProblemReport = z.strictObject({
  ...zFinding,
  code: zFinding.code as z.ZodType<ReceivedCode>,
  names: z.array(z.string().max(MAX_HEALTH_REPORT.name)).max(MAX_HEALTH_REPORT.names).optional(),
  remedy: z.string().max(MAX_HEALTH_REPORT.detail).optional(),
  breaks: zGuarantees.optional(),
});

/** What an agent knows about its server besides state and position. */
export const zHealth = z.strictObject({
  troubles: z.array(zProblemReport).max(MAX_HEALTH_REPORT.count),
  commitWaitMs: z.number().min(0).nullable(),
  ackWaitMs: zCount.optional(),
  acceptWaitMs: zCount.optional(),
  upstreamWaitMs: zCount.optional(),
  unreached: zEndpoint.optional(),
  noSpaceMs: zCount.optional(),
  wasDiskFull: z.boolean().optional(),
  clients: z
    .array(z.strictObject({ address: zGroupText, users: zGroupText, count: zCount, lasting: zCount }))
    .max(MAX_CLIENTS.addresses)
    .optional(),
  logStart: zLsn.nullable(),
  paddingBytes: zCount,
  paddingEnd: zLsn.optional(),
  partialBytes: zCount.optional(),
  unlogged: zCount.optional(),
  archivedTimeline: zCount.optional(),
  streamOffset: zCount.optional(),
  logicalSlots: z.array(z.string().max(MAX_HEALTH_REPORT.name)).max(MAX_HEALTH_REPORT.names).optional(),
  delay: z.enum(["set", "awaited"]).optional(),
  unloggedTables: z
    .strictObject({
      count: zCount,
      names: z.array(z.string().max(MAX_HEALTH_REPORT.name)).max(MAX_HEALTH_REPORT.names),
    })
    .optional(),
  cancelledUntil: zLsn.optional(),
  start: z.strictObject({ forMs: zCount, bytes: zCount }).optional(),
  repairs: z
    .array(z.strictObject({ seq: zCount, ...zFinding, breaks: zGuarantees, gapMs: zCount }))
    .max(MAX_HEALTH_REPORT.repairs)
    .optional(),
  errant: z
    .strictObject({
      count: zCount,
      gtids: z.string().max(MAX_ERRANT.gtids),
      listed: z
        .array(
          z.strictObject({ gtid: z.string().max(MAX_ERRANT.gtid), statement: z.string().max(MAX_ERRANT.statement) }),
        )
        .max(MAX_ERRANT.listed),
      unread: zCount,
      isHarmless: z.boolean(),
    })
    .optional(),
});

const zMark = z.string().max(200);
const zLongPromiseIds = z.array(z.strictObject({ by: zName, id: zMark })).max(100);
export const zLocalReigns = z
  .array(z.strictObject({ epoch: zCount, timeline: zCount, fork: zPosition, isCompared: z.literal(true).optional() }))
  .max(MAX_LOCAL_REIGNS);
export const zWitnessedReigns = z.strictObject({ holder: zName, reigns: zLocalReigns });
const zLocalEvent = z.discriminatedUnion("kind", [
  z.strictObject({
    kind: z.literal("outage"),
    epoch: zCount,
    cause: z.enum(OUTAGE_CAUSES),
    forMs: zCount.nullable(),
    isAtMost: z.boolean(),
  }),
  z.strictObject({ kind: z.literal("server-started") }),
  z.strictObject({ kind: z.literal("resumed"), epoch: zCount }),
  z.strictObject({ kind: z.literal("continued"), epoch: zCount, without: z.array(zName).max(100) }),
  z.strictObject({ kind: z.literal("commits-released"), without: z.array(zName).max(100) }),
]);
export const zJournal = z
  .array(z.strictObject({ id: zCount, wallMs: z.number(), event: zLocalEvent }))
  .max(MAX_JOURNAL_ENTRIES);

/** A promise that this member has given and that still binds it. */
export const zPromise = z.strictObject({
  holder: zName,
  epoch: zCount,
  remainingMs: z.number(),
  long: z.strictObject({ id: zMark, asker: zMark }).optional(),
});

/** The address of a coordinator, and the CA to trust for it. */
export const zAddress = z.strictObject({
  url: z.url({ protocol: /^https?$/ }).max(2_048),
  ca: z.string().max(65_536).nullable(),
});
export const zCoordinators = z.strictObject({ id: zCount, addresses: z.array(zAddress).max(2) });

const zSavedLoss = z.strictObject({
  incarnation: z.string().max(64),
  wallMs: zCount.max(MAX_REBUILD_REPORT.wallMs),
  paths: z.array(z.string().max(MAX_REBUILD_REPORT.pathChars)).max(MAX_REBUILD_REPORT.paths),
});

const zRebuildReport = z.strictObject({
  method: z.enum(["refuse", "rewind", "clone"]),
  hasData: z.boolean(),
  losses: z.array(zSavedLoss).max(MAX_REBUILD_REPORT.losses).optional(),
});

const zArchiveDetail = z.string().max(MAX_ARCHIVE_REPORT.detail);
const zArchiveReport = z.strictObject({
  windows: z.array(z.strictObject({ fromWallMs: zCount, toWallMs: zCount })).max(MAX_ARCHIVE_REPORT.windows),
  failing: z.strictObject({ forMs: zCount, detail: zArchiveDetail }).nullable(),
  gap: z.strictObject({ detail: zArchiveDetail }).nullable(),
  newestBackupWallMs: zCount.optional(),
  ageMs: zCount,
  epoch: zCount.optional(),
});

const zCheckName = z.string().max(MAX_CHECK.name);
export const zCheckResult = z.strictObject({
  code: zCheckName,
  name: zCheckName,
  subject: zCheckName.optional(),
  sameAs: z.array(zCheckName).max(MAX_CHECK.results).optional(),
  level: z.enum(["fail", "warning"]),
  found: z.string().max(MAX_CHECK.text),
  remedy: z.string().max(MAX_CHECK.text),
});
export const zCheckResults = z.array(zCheckResult).max(MAX_CHECK.results);

const zJobId = z.string().min(1).max(MAX_JOB_TEXT.id);
export const zJobRun = z.strictObject({
  id: zJobId,
  state: z.enum(["running", "done", "failed"]),
  bytes: zCount.nullable(),
  totalBytes: zCount.nullable(),
  label: z.string().max(MAX_JOB_TEXT.label),
  code: z.string().max(MAX_JOB_TEXT.code),
  detail: z.string().max(MAX_JOB_TEXT.detail),
  warnings: z.array(z.string().max(MAX_WARNINGS.text)).max(MAX_WARNINGS.count).optional(),
  results: zCheckResults.optional(),
});

const zBackupReport = z.strictObject({
  tool: z.enum(BACKUP_TOOLS),
  needsPrimary: z.boolean(),
  canRestore: z.boolean(),
  due: zJobId.optional(),
  /** The state of the log archive. */
  archive: zArchiveReport.optional(),
  hasTimer: z.boolean().optional(),
});

/**
 * The number of a coordinator that has taken over from another, with a signature. Each takeover raises the number, and
 * members obey the highest.
 */
export const zInstallation = z.strictObject({ number: zCount, mac: z.string().max(128) });

/** Settings of an agent, which a host that replaces it can take over. Spec: TOKEN-3 */
export const zAgentKeys = z
  .record(
    z
      .string()
      .max(MAX_AGENT_KEYS.name)
      .regex(/^[a-z]\w*(?:\.[a-z]\w*)?$/),
    z.union([z.string().max(MAX_AGENT_KEYS.value), z.number(), z.boolean(), z.null()]),
  )
  .refine((keys) => Object.keys(keys).length <= MAX_AGENT_KEYS.count, "has too many keys");

const zWatchText = z.string().max(MAX_WATCH.text);
export const zOtherManager = z.strictObject({
  state: z.enum(MANAGER_STATES),
  name: z.string().max(MAX_WATCH.name),
  remedy: zWatchText,
});
const zWatchReport = z.strictObject({
  lacks: z.array(zWatchText).max(MAX_WATCH.lacks),
  manager: zOtherManager,
  source: z.strictObject({ host: z.string().max(MAX_WATCH.text), port: z.number() }).nullable(),
});

export const zPoll = z.strictObject({
  protocol: z.int().min(0),
  dataservice: zName,
  /** The member or router host that this agent speaks for. */
  host: zName,
  /** How often this agent has started. The number is synced to disk before the first poll of each start. */
  startCount: zCount,
  /** Grows with every poll since that start. */
  seq: zCount,
  /** The nonce of the newest reply received, and the clocks when it was received; null before the first. */
  nonce: z.string().max(100).nullable(),
  nonceClocks: zClocks.nullable(),
  /** Read when the poll is sent. */
  clocks: zClocks,
  epochSeen: zCount,
  opSeen: zCount,
  /** The highest epoch in which this member has begun to make its server writable. */
  attempted: zCount,
  /** The highest epoch that this member has released: it will never write in it again. */
  released: zCount,
  /** The last epoch in which this member may itself have written to its log. */
  ownEpoch: zCount,
  releaseCause: zReleaseCause,
  version: zCount,
  mac: z.string().max(2_048),
  incarnation: z.string().max(64),
  /** Identifies the kernel's boot and the agent's state directory; missing from agents of an earlier version. */
  place: z.string().max(128).nullable().default(null),
  /**
   * How long this agent may need to fence. It is limited, because the coordinator adds it to the wait for a lease's
   * expiry.
   */
  fenceMs: zCount.max(MAX_FENCE_MS),
  /** Whether a lease firewall closes the server's port when the lease ends. */
  hasLeaseDoor: z.boolean(),
  electorateVersion: zCount,
  policyVersion: zCount,
  awaitsFirewall: z.literal(true).optional(),
  /** The version of the newest sync set that this member has received. */
  syncSeen: zCount,
  /** Which servers of other members this host could reach. */
  reach: z
    .array(
      z.strictObject({
        member: zName,
        id: z.string().max(64),
        isReached: z.boolean(),
        isUnresolved: z.literal(true).optional(),
        refusal: zProblemReport.optional(),
        forMs: zCount,
      }),
    )
    .max(100)
    .optional(),
  /** What is left of the lease; null without a lease. */
  leaseRemainingMs: z.number().nullable(),
  /** The member's server; null on a host that carries only a connector. */
  server: z
    .strictObject({
      phase: zMemberPhase,
      endpoint: zEndpoint,
      engine: zEngine,
      engineVersion: z.string().max(64),
      systemId: z.string().max(32).nullable(),
      report: zServerReport,
      /** Read when the server last answered; null before that. */
      position: zPosition.nullable(),
      /** Whether the server has read all of the log in its data directory; missing from older agents. */
      isWhole: z.boolean().default(false),
      /** The furthest position that the data directory was seen to reach; missing from agents of an earlier version. */
      furthest: zPosition.nullable().default(null),
      /** How much of the log is applied, as a display number; null if unknown. */
      applied: z.number().nullable(),
      /** How old the newest applied change is; 0 when all that was received is applied. */
      latencyMs: z.number().nullable(),
      receiver: zReceiver,
      /**
       * The nonce of the newest reply when this observation of the server began, which shows how recent it is. Missing
       * from agents of an earlier version.
       */
      lookedAfter: z.string().max(100).nullable().default(null),
      /** Where the shutdown checkpoint begins, if the server was shut down cleanly. */
      shutdownLsn: zLsn.nullable(),
      /** Where the log of a dead server ends; missing from agents of an earlier version. */
      tail: zLogPoint.nullable().default(null),
      /** `shut` while a switch blocks client sessions. */
      door: z.enum(["open", "shut"]),
      /** A rebuild was begun and not finished. */
      isDamaged: z.boolean(),
      /** The sync set that the running server uses. */
      sync: zSyncSet.nullable(),
      /** This field and the next are missing from agents of protocol version 1. */
      wroteOutsideReign: z.boolean().default(false),
      health: zHealth.default(UNKNOWN_HEALTH),
    })
    .nullable(),
  connector: zConnectorReport.nullable(),
  /** Where this agent's peer channel listens. */
  peer: zEndpoint.nullable(),
  results: z.array(zCommandResult).max(64),
  promises: z.array(zPromise).max(100),
  returnedPromises: zLongPromiseIds.optional(),
  machine: zMark.optional(),
  waived: z.array(zName).max(100).optional(),
  localReigns: zLocalReigns.optional(),
  /** Another member's local epochs, and what happened here while no coordinator replied. */
  witnessed: zWitnessedReigns.optional(),
  journal: zJournal.optional(),
  outageMs: zCount.optional(),
  /**
   * The highest number of any coordinator that has replied to this host, and the electable members as the host knows
   * them.
   */
  installation: zInstallation.extend({ electorate: z.array(zName).max(100) }).optional(),
  /** For how long the active coordinator has not replied. */
  unansweredMs: zCount.optional(),
  /** How long ago the agent last saw its server write or receive log. */
  logGrewMsAgo: zCount.optional(),
  /** The hosts that may have a running route for writers from this agent itself. */
  routedHosts: z.union([z.array(zName), z.literal("unknown")]).optional(),
  /** The `id` of the list of coordinator addresses that this host has stored. */
  coordinatorsId: zCount.optional(),
  serverKey: zServerKey.optional(),
  secrets: zSecretsReport.optional(),
  /** What the host's service manager is doing with the server. */
  hostOrder: z.enum(["stop", "start"]).optional(),
  /** The host's processes that have a problem. */
  processes: z.partialRecord(z.enum(PROCESS_NAMES), z.enum(PROCESS_PROBLEMS)).optional(),
  /** How the server of `epoch` exited. */
  serverExit: z
    .strictObject({
      epoch: zCount,
      signal: z
        .string()
        .regex(/^SIG\w{1,12}$/)
        .nullable(),
      signs: z.array(z.enum(EXIT_SIGNS)).max(EXIT_SIGNS.length),
    })
    .optional(),
  rebuild: zRebuildReport.optional(),
  backup: zBackupReport.optional(),
  /** The newest job of each kind. */
  jobs: z.partialRecord(z.enum(JOB_KINDS), zJobRun).optional(),
  /** The agent's settings, kept for a host that may replace this one. */
  agentKeys: zAgentKeys.optional(),
  /** Set on a host that has replaced another. */
  streamTag: z.string().regex(STREAM_TAG).optional(),
  /** The server's configuration, by which members are compared. */
  profile: zProfileReport.optional(),
  /**
   * The version of the managed configuration on this host, and the outcome of the last request to try or apply one.
   */
  config: zConfigReport.optional(),
  /** Whether the host is ready to be managed, and who manages it now. */
  watch: zWatchReport.optional(),
});

export const zUpstream = z.strictObject({ member: zName, host: zHostAddress, port: zPort });
export const MAX_MEMBER_KEYS = 100;
export const zMemberKeys = z.array(zUpstream.extend(zServerKey.shape)).max(MAX_MEMBER_KEYS);

const zAutomatic = z
  .strictObject({ incarnation: z.string(), held: z.array(z.string()), acknowledged: z.array(z.string()) })
  .optional();
const zInPlace = z.enum(["always", "if-no-room"]).optional();

const zCommandHead = { id: zId, op: zCount, epoch: zCount, deadlineMs: zCount };

/** What the coordinator can command a member to do. */
export const zCommand = z.discriminatedUnion("kind", [
  /** Bootstrap this member as the primary while its server is already serving. No session is interrupted. */
  z.strictObject({ kind: z.literal("adopt"), ...zCommandHead }),
  /** Make the server the writable primary of `epoch`; always sent together with its lease. */
  z.strictObject({
    kind: z.literal("promote"),
    ...zCommandHead,
    proof: z.enum(["founded", "released", "expired", "revoked", "asserted"]),
    timeline: zTimeline,
  }),
  /** Stream from `upstream`. Ends a freeze of this or an earlier operation. */
  z.strictObject({ kind: z.literal("follow"), ...zCommandHead, upstream: zUpstream }),
  /** Stop receiving, durably, and report the final position. */
  z.strictObject({
    kind: z.literal("freeze"),
    ...zCommandHead,
    proof: z.enum(["founded", "released", "expired", "revoked", "asserted"]),
  }),
  /** Make certain that the server cannot write, and report `released`. */
  z.strictObject({
    kind: z.literal("fence"),
    ...zCommandHead,
    patienceMs: zCount,
    mayDemote: z.literal(true).optional(),
  }),
  /** Write a checkpoint while clients continue. */
  z.strictObject({
    kind: z.literal("prepare"),
    ...zCommandHead,
    transactions: zTransactionOrder.optional(),
    isUrgent: z.literal(true).optional(),
    mayDemote: z.literal(true).optional(),
  }),
  /** Block sessions, and terminate those of clients. */
  z.strictObject({
    kind: z.literal("shut"),
    ...zCommandHead,
    drainMs: zCount,
    heir: zName,
    stallMs: zCount.optional(),
  }),
  /** Lift the session block. */
  z.strictObject({ kind: z.literal("reopen"), ...zCommandHead }),
  /** Ask `upstream` whether it accepts writes. */
  z.strictObject({ kind: z.literal("ask-upstream"), ...zCommandHead, upstream: zUpstream }),
  /** Rebuild the data directory from `upstream`. */
  z.strictObject({
    kind: z.literal("rebuild"),
    ...zCommandHead,
    upstream: zUpstream,
    fork: zLogPoint,
    automatic: zAutomatic,
    inPlace: zInPlace,
  }),
  /** Fetch the end of a dead primary's log from its agent. */
  z.strictObject({
    kind: z.literal("fetch-tail"),
    ...zCommandHead,
    from: z.strictObject({ host: zName, endpoint: zEndpoint }),
    until: zLogPoint,
  }),
  /** Start a stopped server, read-only. */
  z.strictObject({ kind: z.literal("start"), ...zCommandHead }),
  /**
   * Rebuild the data directory as a copy of `upstream`.
   */
  z.strictObject({
    kind: z.literal("provision"),
    ...zCommandHead,
    upstream: zUpstream,
    automatic: zAutomatic,
    fromBackup: z.literal(true).optional(),
    inPlace: zInPlace,
  }),
  /** Shut a read-only server down cleanly, and start it again. */
  z.strictObject({ kind: z.literal("restart"), ...zCommandHead }),
  /** Cancel the running copy. */
  z.strictObject({ kind: z.literal("cancel"), ...zCommandHead }),
]);

/** The right to write in `epoch`, counted from sending the poll that this answers. */
export const zLease = z.strictObject({
  epoch: zCount,
  ttlMs: zCount,
  /** Whether the holder has reported a lease firewall. The coordinator then waits for no fence when the lease ends. */
  hasLeaseDoor: z.boolean(),
  electorateVersion: zCount,
  electorate: z.array(zName).max(100),
  /** How long a promise to the holder binds its giver. */
  promiseBindsMs: zCount,
});

/**
 * Where a connector sends traffic. The route is valid for `validMs`, counted from sending the poll. Once it has
 * expired, the connector forwards nothing.
 */
export const zRoute = z.discriminatedUnion("service", [
  /** While `hold` is set, open sessions continue and new connections wait. */
  z.strictObject({
    service: z.literal("read-write"),
    epoch: zCount,
    target: zUpstream.nullable(),
    hold: z.boolean(),
    validMs: zCount,
    heardMsAgo: zCount.optional(),
    switchTo: zName.optional(),
    holdMs: zCount.optional(),
    prepareFor: z.strictObject({ op: zCount, target: zName, readersMs: zCount.optional() }).optional(),
    round: z.strictObject({ op: zCount, number: zCount, openMs: zCount, forMs: zCount }).optional(),
    inherits: zCount.optional(),
    isAsync: z.literal(true).optional(),
  }),
  /** The replicas that may serve readers. */
  z.strictObject({
    service: z.literal("read-only"),
    epoch: zCount,
    targets: z.array(zUpstream).max(100),
    maxLatencyMs: zCount,
    validMs: zCount,
  }),
]);

export const zReply = z.strictObject({
  protocol: z.int().min(0),
  /** The sequence number of the poll that this answers. */
  answersSeq: zCount,
  nonce: z.string().max(100),
  version: zCount,
  mac: z.string().max(2_048),
  nextPollMs: zCount,
  policy: z.enum(["automatic", "manual", "maintenance"]),
  policyVersion: zCount,
  /** Set if this reply grants or extends a lease. Null leaves the held lease as it is. */
  lease: zLease.nullable(),
  /** Tells the holder that its reign in this epoch is over. No error response has that authority. */
  leaseEnded: z.strictObject({ epoch: zCount, mac: z.string().max(128) }).nullable(),
  commands: z.array(zCommand).max(16),
  /**
   * Which replicas must acknowledge this server's commits. It applies at once, or when the member becomes the primary.
   */
  sync: zSyncSet.nullable(),
  degradeMs: zCount.optional(),
  hasOldAgents: z.boolean().optional(),
  serverKeys: zMemberKeys.optional(),
  /** From which position each other member still needs the log. */
  logNeeds: z
    .array(z.strictObject({ member: zName, from: zLsn.nullable() }))
    .max(100)
    .optional(),
  /** The member that polls, as the coordinator sees it. */
  datasource: z
    .strictObject({
      state: z.enum(["online", "offline", "failed", "shunned"]),
      isReadable: z.boolean(),
      isSync: z.boolean(),
      primaryEnd: zLsn.nullable(),
    })
    .optional(),
  /** For a member of MariaDB or MySQL that has diverged. */
  diverged: z.strictObject({ primary: zUpstream, mayRepair: z.boolean() }).optional(),
  routes: z.array(zRoute).max(16),
  /** What operators have ordered for the host's connector. */
  connector: z
    .strictObject({
      order: z.enum(["online", "drain", "offline"]),
      draining: z.array(zName).max(100),
      remote: z.array(zName).max(100).optional(),
    })
    .optional(),
  /** The id of each job that the agent is to run. */
  jobs: z.partialRecord(z.enum(JOB_KINDS), zJobId).optional(),
  /** The order to try, apply or report a configuration. */
  config: zConfigOrder.optional(),
  /**
   * The response to `hostOrder: "stop"`: the server may stop without waiting for a switch.
   */
  mayStop: z.literal(true).optional(),
  /** The servers whose reachability the agent is to probe. */
  reach: z
    .array(z.strictObject({ server: zUpstream, id: z.string().max(64), everyMs: z.int().min(100) }))
    .max(100)
    .optional(),
  /** Requests the server's profile. */
  profile: zProfileOrder.optional(),
  /** The dataservice is only watched. */
  watched: z.literal(true).optional(),
  /**
   * `returnPromises` lists the long promises that this primary must stop relying on. `promiseReturned` is the id of
   * this host's own long promise, once the primary has done so.
   */
  returnPromises: zLongPromiseIds.optional(),
  promiseReturned: zMark.optional(),
  /** All members, and the local epoch of this host's promise if the coordinator has recorded it. */
  members: z.array(zName).max(100).optional(),
  knownLocalEpoch: zCount.optional(),
  /** The hosts that were removed, or whose last token was revoked. */
  barred: z.array(zName).max(200).optional(),
  /**
   * `call` lists the hosts that the agent should ask to poll, if its own poll brought news. `peers` are the other
   * agents' addresses, and `peerKey` is the key that all agents share.
   */
  call: z.array(zName).max(200),
  peers: z.array(z.strictObject({ host: zName, endpoint: zEndpoint })).max(200),
  peerKey: z.string().max(128),
  /** The secrets that the host is to hold. */
  secrets: zSecretsOrder.optional(),
  /**
   * This coordinator's number, which grows with each takeover, and whether it already makes decisions. Absent from a
   * coordinator that never took over.
   */
  installation: zInstallation.extend({ decides: z.boolean() }).optional(),
  coordinators: zCoordinators.optional(),
});

/** A primary's request for a promise from a member that could be elected, over the peer channel. */
export const zPromiseRequest = z.strictObject({
  holder: zName,
  epoch: z.int().min(1),
  bindsMs: z.int().min(1).max(MAX_PROMISE_MS),
  asker: zMark.optional(),
  continues: z.int().min(1).optional(),
  purpose: z.enum(["trial", "resume", "continue", "catch-up"]).optional(),
  localReigns: zLocalReigns.optional(),
});

/** The response body for a refusal, or the terms of a promise. An ordinary promise needs none. */
export const zPromiseResponse = z.object({
  refusal: zMark.optional(),
  extraMs: zCount.max(MAX_PROMISE_MS).optional(),
  log: z
    .object({
      ends: z.array(zPosition).max(2),
      applied: z.number().nullable(),
      isWhole: z.boolean(),
      isStreaming: z.boolean(),
    })
    .optional(),
});

/** A connector's request to a replica's agent, over the peer channel: may this replica serve readers? */
export const zReaderQuestion = z.strictObject({ primary: zName, epoch: z.int().min(1), maxLatencyMs: zCount });

/** Fails to compile if a schema differs from its type in `shared/domain`. */
type Same<A, B> = [A] extends [B] ? ([B] extends [A] ? true : never) : never;
const sameShapes: [
  Same<z.infer<typeof zPoll>, Poll>,
  Same<z.infer<typeof zReply>, Reply>,
  Same<z.infer<typeof zCommand>, Command>,
  Same<z.infer<typeof zPromiseRequest>, PromiseRequest>,
  Same<z.infer<typeof zReaderQuestion>, ReaderRequest>,
] = [true, true, true, true, true];
void sameShapes;
