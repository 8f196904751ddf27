/**
 * The coordinator's reply to a poll. Every time in it is a duration that the agent counts from when it sent the poll.
 * Clock times of different hosts are never compared.
 *
 * The agent may be a release older than the coordinator. It ignores unknown fields of a `z.object`, so such a field
 * must be advice, which the agent is safe without. Leases, commands, routes and whatever changes a host are strict: an
 * agent that cannot read all of one rejects the reply. Spec: POLL-5
 */
import * as z from "zod";
import { zCommand } from "./commands.ts";
import {
  zCoordinators,
  zCount,
  zInstallation,
  zLsn,
  zMark,
  zName,
  zNames,
  zPeer,
  zServerKey,
  zSet,
  zSyncSet,
  zText,
  zUpstream,
} from "./common.ts";
import { zConfigOrder, zProfileOrder } from "./configuration.ts";
import { zRoute } from "./connector.ts";
import { zJobId, zUpgradeOrder } from "./jobs.ts";
import { type JOB_KINDS, MAX_MEMBER_KEYS } from "./limits.ts";
import { zLongPromiseIds } from "./promises.ts";
import { zSecretsOrder } from "./secrets.ts";

/** The right to write in `epoch` for `ttlMs`. */
export type Lease = z.infer<typeof zLease>;
const zLease = z.strictObject({
  epoch: zCount,
  ttlMs: zCount,
  /** Whether the holder has a lease firewall ("door"). The coordinator then waits for no fence when the lease ends. */
  hasLeaseDoor: z.boolean(),
  /** The members that may be elected, and the version of that list. */
  electorateVersion: zCount,
  electorate: zNames,
  /** How long a promise to the holder is binding. It equals the coordinator's whole wait for this lease to expire. */
  promiseBindsMs: zCount,
});

export type MemberKey = z.infer<typeof zMemberKeys>[number];
export const zMemberKeys = z.array(z.object({ ...zUpstream.shape, ...zServerKey.shape })).max(MAX_MEMBER_KEYS);

/** Another member still needs all log from `from` on. While that is unknown, it is null and no log may be removed. */
export type LogNeed = z.infer<typeof zLogNeed>;
const zLogNeed = z.object({ member: zName, from: zLsn.nullable() });

/** The agent's own member as the dataservice sees it. The agent uses this only for load balancers' health checks. */
export type OwnDatasource = z.infer<typeof zOwnDatasource>;
const zOwnDatasource = z.object({
  state: z.enum(["online", "offline", "failed", "shunned"]),
  /** Whether connectors route readers to this member. */
  isReadable: z.boolean(),
  /** Whether this member is in the sync set. */
  isSync: z.boolean(),
  /** The end of the primary's log at its last poll; null while there is no primary. */
  primaryEnd: zLsn.nullable(),
});

/** Sent to a MariaDB or MySQL member that has diverged. Its agent then reports the errant transactions. */
export type Divergence = z.infer<typeof zDivergence>;
const zDivergence = z.object({
  primary: zUpstream,
  /** Whether a `rebuild` may skip the clone if the agent finds that the errant transactions changed no data. */
  mayRepair: z.boolean(),
});

export type ConnectorOrder = ConnectorOrders["order"];
/** What operators have requested for a host's connector. */
export type ConnectorOrders = z.infer<typeof zConnectorOrders>;
const zConnectorOrders = z.strictObject({
  /** With `drain` the connector refuses new clients, and open sessions continue. With `offline` it also ends those. */
  order: z.enum(["online", "drain", "offline"]),
  /** Replicas that get no new sessions. The read-only route still lists them, so that open sessions continue. */
  draining: zNames,
  /** Members in other sites, which get readers only if no other replica can serve them. */
  remote: zNames.optional(),
});

/** Orders an agent to test a connection to a server: immediately when `id` is new, and then every `everyMs`. */
export type ReachOrder = z.infer<typeof zReachOrder>;
const zReachOrder = z.object({ server: zUpstream, id: zText(64), everyMs: z.int().min(100) });

export type JobOrders = Partial<Record<(typeof JOB_KINDS)[number], string>>;
export type Reply = z.infer<typeof zReply>;
export const zReply = z.object({
  protocol: zCount,
  /** The sequence number of the poll that this reply is for. */
  answersSeq: zCount,
  nonce: zText(100),
  version: zCount,
  mac: zText(2_048),
  nextPollMs: zCount,
  policy: z.enum(["automatic", "manual", "maintenance"]),
  policyVersion: zCount,
  /** Set if this reply grants or extends a lease. Null does not shorten or end the current lease. */
  lease: zLease.nullable(),
  /** Says that the member's reign in this epoch is over. Neither a null `lease` nor an error response does that. */
  leaseEnded: z.strictObject({ epoch: zCount, mac: zText(128) }).nullable(),
  commands: z.array(zCommand).max(16),
  /** The sync set for this member's server, used immediately or when it becomes the primary. Null means no change. */
  sync: zSyncSet.nullable(),
  /** With `degrade`, how long this primary's commits wait before the coordinator lowers its sync set. */
  degradeMs: zCount.optional(),
  /** Whether a MariaDB member's agent is too old to repeat a lost acknowledgement; absent if unknown. */
  hasOldAgents: z.boolean().optional(),
  /** The keys that the members' agents report. */
  serverKeys: zMemberKeys.optional(),
  /** The log that the other members need; absent while it is unknown. */
  logNeeds: z.array(zLogNeed).max(100).optional(),
  /** Absent on a host without a server. */
  datasource: zOwnDatasource.optional(),
  diverged: zDivergence.optional(),
  routes: z.array(zRoute).max(16),
  /** Absent while nothing is ordered. */
  connector: zConnectorOrders.optional(),
  /** The id of each job that the agent is to run. It runs no others, and ignores a kind that it does not know. */
  jobs: (z.record(z.string(), zJobId) as z.ZodType<JobOrders>).optional(),
  /** What the job of the kind `upgrade` is to do. */
  upgrade: zUpgradeOrder.optional(),
  config: zConfigOrder.optional(),
  /** The response to `Poll.hostOrder` being `stop`: the host need not wait for a switch, and may stop the server. */
  mayStop: zSet,
  reach: z.array(zReachOrder).max(100).optional(),
  /** Sent only if the poll had `profile`, and while the server may be queried. */
  profile: zProfileOrder.optional(),
  /** The dataservice is only watched, so the reply has no commands and no routes. */
  watched: zSet,
  /** The long promises that this host holds, and is to give back. */
  returnPromises: zLongPromiseIds.optional(),
  /** The `id` of the long promise that this host gave, once the primary has given it back. */
  promiseReturned: zMark.optional(),
  /** All members of the dataservice. The last primary needs the promise of each to resume. */
  members: zNames.optional(),
  /** The local epoch for which this host has given a promise, once the coordinator has recorded it. */
  knownLocalEpoch: zCount.optional(),
  /** The hosts that were removed, or whose last token was revoked. */
  barred: z.array(zName).max(200).optional(),
  /**
   * The hosts that the agent is to nudge if this poll reported a change: those that the operation is waiting for, or
   * that must react immediately.
   */
  call: z.array(zName).max(200),
  /** The other agents that can be reached, and the key that all of them share. */
  peers: z.array(z.object(zPeer.shape)).max(200),
  peerKey: zText(128),
  /** The secrets that the host is to hold, until it has confirmed them. */
  secrets: zSecretsOrder.optional(),
  /**
   * The number of this coordinator, by which agents rank coordinators. Absent if it never took over from another. While
   * `decides` is false, the coordinator is not active yet: it sends no lease, command or route, and the reply's policy
   * and version must be ignored.
   */
  installation: zInstallation.extend({ decides: z.boolean() }).optional(),
  /** The addresses of the active and the standby coordinator. Sent only while the host has stored different ones. */
  coordinators: zCoordinators.optional(),
});
