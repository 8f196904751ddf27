/** An agent's poll. It is strict, because the coordinator is upgraded first, and so knows every field. */
import * as z from "zod";
import { MAX_FENCE_MS } from "../settings.ts";
import { zCommandResult } from "./commands.ts";
import { zClocks, zCount, zEndpoint, zInstallation, zMark, zName, zNames, zServerKey, zSet, zText } from "./common.ts";
import { zConfigReport, zProfileReport } from "./configuration.ts";
import { zConnectorReport } from "./connector.ts";
import { zAgentKeys, zReachResult, zRebuildReport, zServerExit, zWatchReport } from "./host.ts";
import { zBackupReport, zJobRun } from "./jobs.ts";
import { JOB_KINDS, PROCESS_NAMES, PROCESS_PROBLEMS, STREAM_TAG } from "./limits.ts";
import { zJournal, zLocalReigns, zLongPromiseIds, zPromise, zWitnessedReigns } from "./promises.ts";
import { zSecretsReport } from "./secrets.ts";
import { zMemberServerReport } from "./server.ts";

/** Why the member's last reign ended, as its own agent saw it. */
export type ReleaseCause = z.infer<typeof zReleaseCause>;
export const zReleaseCause = z.enum([
  "server-died",
  "lease-lost",
  "commanded",
  "found-in-recovery",
  "promotion-failed",
  "unexpectedly-writable",
  /** The open server's log is shorter than it was: its data directory is an older copy. */
  "log-lost",
  "none",
]);

export type HostOrder = NonNullable<Poll["hostOrder"]>;
export type JobRuns = NonNullable<Poll["jobs"]>;
export type Poll = z.infer<typeof zPoll>;
export const zPoll = z.strictObject({
  protocol: zCount,
  dataservice: zName,
  /** The member or router host that this agent speaks for. */
  host: zName,
  /** How many times this agent has started. It is fsynced before the first poll of each start. */
  startCount: zCount,
  /** Increases with every poll since that start. */
  seq: zCount,
  /** The nonce of the newest reply received, and the clocks when it was received; null before the first. */
  nonce: zText(100).nullable(),
  nonceClocks: zClocks.nullable(),
  /** The clocks when the poll is sent. */
  clocks: zClocks,
  /** The highest epoch and operation number that this agent has seen. */
  epochSeen: zCount,
  opSeen: zCount,
  /** The highest epoch in which this member has begun to open its server. */
  attempted: zCount,
  /** The highest epoch that this member has released: it will never write in it again. */
  released: zCount,
  /** The last epoch in which this member may itself have written to its log; 0 if there is none, as after a rebuild. */
  ownEpoch: zCount,
  releaseCause: zReleaseCause,
  version: zCount,
  mac: zText(2_048),
  /** The id of the data directory's content. It changes with every rebuild. */
  incarnation: zText(64),
  /**
   * Identifies where this agent runs: the kernel's current boot, and the agent's state directory. A copy of that state
   * that is started elsewhere reports a different value.
   */
  place: zText(128).nullable(),
  /** The longest time that this agent may need to fence. It is limited, because it is added to the wait for an expiry. */
  fenceMs: zCount.max(MAX_FENCE_MS),
  /**
   * Whether the host has a lease firewall ("door"), which closes the server's port when the lease ends. The coordinator
   * then does not wait for a fence.
   */
  hasLeaseDoor: z.boolean(),
  electorateVersion: zCount,
  policyVersion: zCount,
  /** Set if the policy is MAINTENANCE, but the lease firewall may still close the port automatically. */
  awaitsFirewall: zSet,
  /** The version of the newest sync set that this member has received. */
  syncSeen: zCount,
  /** The results of `Reply.reach`; absent if the host cannot test connections. */
  reach: z.array(zReachResult).max(100).optional(),
  /** The remaining time of the lease; null without a lease. */
  leaseRemainingMs: z.number().nullable(),
  /** The member's server; null on a host that runs only a connector. */
  server: zMemberServerReport.nullable(),
  connector: zConnectorReport.nullable(),
  /** Where this agent's peer channel listens; null when it has none. */
  peer: zEndpoint.nullable(),
  results: z.array(zCommandResult).max(64),
  promises: z.array(zPromise).max(100),
  /** The long promises that were given to this agent, and that it no longer relies on. */
  returnedPromises: zLongPromiseIds.optional(),
  /** Identifies the host like `place`, but survives a reboot. Absent if the host cannot be told from its copies. */
  machine: zMark.optional(),
  /** The members that an operator has excused from promising, with `rex agent continue --without`. */
  waived: zNames.optional(),
  /** These three say what happened while no coordinator replied, oldest first. They are sent until one has replied. */
  localReigns: zLocalReigns.optional(),
  witnessed: zWitnessedReigns.optional(),
  journal: zJournal.optional(),
  /** With `unansweredMs`: for how long at most this primary has completed no writes. */
  outageMs: zCount.optional(),
  /** The highest coordinator number that this host has seen, and the members that it knows to be electable. */
  installation: zInstallation.extend({ electorate: zNames }).optional(),
  /** How long no active coordinator has replied; absent if one replied to the last poll. */
  unansweredMs: zCount.optional(),
  /** Sent with `unansweredMs`: how long ago the agent last saw its server write or receive log. */
  logGrewMsAgo: zCount.optional(),
  /**
   * The hosts that may have a running route for writers from this agent itself (Spec: DOOR-6). `unknown` while a route
   * from an earlier agent process may run.
   */
  routedHosts: z.union([z.array(zName), z.literal("unknown")]).optional(),
  /** The `id` of the `Coordinators` addresses that this host has stored. */
  coordinatorsId: zCount.optional(),
  /** Absent until the agent has seen its server. */
  serverKey: zServerKey.optional(),
  /** The agent's progress with `Reply.secrets`. */
  secrets: zSecretsReport.optional(),
  /**
   * What the host's service manager is doing with the server. `stop` is for `systemctl stop` or a shutdown of the host,
   * and is reported until the next start or boot. `start` is reported until the server runs.
   */
  hostOrder: z.enum(["stop", "start"]).optional(),
  /** Absent while all of the host's processes are healthy. */
  processes: z.partialRecord(z.enum(PROCESS_NAMES), z.enum(PROCESS_PROBLEMS)).optional(),
  serverExit: zServerExit.optional(),
  rebuild: zRebuildReport.optional(),
  backup: zBackupReport.optional(),
  /** The newest job of each kind. */
  jobs: z.partialRecord(z.enum(JOB_KINDS), zJobRun).optional(),
  agentKeys: zAgentKeys.optional(),
  /** Sent by a host that has replaced another: see `buildStreamName`. */
  streamTag: z.string().regex(STREAM_TAG).optional(),
  /** Absent on a host without a server. */
  profile: zProfileReport.optional(),
  /** Absent if the host has never had a document of `rex config`, nor been told to try or apply one. */
  config: zConfigReport.optional(),
  watch: zWatchReport.optional(),
});
