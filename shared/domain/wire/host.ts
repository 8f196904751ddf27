/** What a poll reports about its host, beside server, connector and jobs. */
import * as z from "zod";
import { zCount, zName, zSet, zText } from "./common.ts";
import { EXIT_SIGNS, MAX_AGENT_KEYS, MAX_REBUILD_REPORT, MAX_WATCH } from "./limits.ts";
import { zProblemReport } from "./server.ts";

/** What one connection attempt has found. */
export type ReachFinding = Pick<ReachResult, "isReached" | "isUnresolved" | "refusal">;
/** The result of the last connection attempt for a `ReachOrder`. */
export type ReachResult = z.infer<typeof zReachResult>;
export const zReachResult = z.strictObject({
  member: zName,
  id: zText(64),
  /** A refused login counts as reached. */
  isReached: z.boolean(),
  /** The server's host name could not be resolved. */
  isUnresolved: zSet,
  /**
   * Why the server refuses the login, or what the login would be used for: replication on another member's server, and
   * the agent's work on its own.
   */
  refusal: zProblemReport.optional(),
  /** The time from the first to the last of the consecutive attempts with this result. */
  forMs: zCount,
});

/** Why a primary server exited. It contains no text from a log, and so no statement or row data. */
export type ServerExit = z.infer<typeof zServerExit>;
export const zServerExit = z.strictObject({
  /** The epoch that ended with this exit. */
  epoch: zCount,
  /** The signal that killed the server or one of its processes, such as `SIGKILL`. */
  signal: z
    .string()
    .regex(/^SIG\w{1,12}$/)
    .nullable(),
  signs: z.array(z.enum(EXIT_SIGNS)).max(EXIT_SIGNS.length),
});

/** Lost writes that a host has saved, and keeps until an operator acknowledges them. */
export type SavedLoss = z.infer<typeof zSavedLoss>;
const zSavedLoss = z.strictObject({
  incarnation: zText(64),
  wallMs: zCount.max(MAX_REBUILD_REPORT.wallMs),
  paths: z.array(zText(MAX_REBUILD_REPORT.pathChars)).max(MAX_REBUILD_REPORT.paths),
});

export type RebuildMethod = RebuildReport["method"];
export type RebuildReport = z.infer<typeof zRebuildReport>;
export const zRebuildReport = z.strictObject({
  /** The value of `server.rebuild` in the host's agent.toml. */
  method: z.enum(["refuse", "rewind", "clone"]),
  /** False if the data directory is empty. */
  hasData: z.boolean(),
  losses: z.array(zSavedLoss).max(MAX_REBUILD_REPORT.losses).optional(),
});

/**
 * Keys of `agent.toml`, such as `monitoring.port`, which a replacement for this host inherits. Null means that the key
 * is set, but its value is not sent. Spec: TOKEN-3
 */
export type AgentKeys = z.infer<typeof zAgentKeys>;
export const zAgentKeys = z
  .record(
    zText(MAX_AGENT_KEYS.name).regex(/^[a-z]\w*(?:\.[a-z]\w*)?$/),
    z.union([zText(MAX_AGENT_KEYS.value), z.number(), z.boolean(), z.null()]),
  )
  .refine((keys) => Object.keys(keys).length <= MAX_AGENT_KEYS.count, "has too many keys");

export type OtherManager = z.infer<typeof zOtherManager>;
export const zOtherManager = z.strictObject({
  /**
   * Whether another manager can move the primary, as seen from one host.
   * - `acting`: it can.
   * - `paused`: a manager runs, but reports that it moves nothing.
   * - `none`: the host was searched, and has no other manager.
   * - `unknown`: the host cannot tell, as with a manager that runs elsewhere.
   */
  state: z.enum(["acting", "paused", "none", "unknown"]),
  /** Such as `Patroni`; empty if none is known. */
  name: zText(MAX_WATCH.name),
  /** How to stop the manager from acting, such as "type `patronictl pause --wait`"; empty if that is not known. */
  remedy: zText(MAX_WATCH.text),
});

export type HostWatch = Omit<WatchReport, "source">;
/** Whether a member's host is ready to be managed, and who else manages it. */
export type WatchReport = z.infer<typeof zWatchReport>;
export const zWatchReport = z.strictObject({
  /** What keeps the agent from managing its server, each entry with its remedy. Empty if the host is ready. */
  lacks: z.array(zText(MAX_WATCH.text)).max(MAX_WATCH.lacks),
  manager: zOtherManager,
  /** The address from which the server is configured to replicate; null if there is none. */
  source: z.strictObject({ host: zText(MAX_WATCH.text), port: z.number() }).nullable(),
});
