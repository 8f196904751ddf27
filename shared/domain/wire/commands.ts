/** What the coordinator can command a member to do, and the results. */
import * as z from "zod";
import { zCount, zId, zLogPoint, zName, zPeer, zSet, zText, zTimeline, zUpstream } from "./common.ts";
import { MAX_RESULT_TEXT, MAX_TRANSACTIONS } from "./limits.ts";

/**
 * What a primary's agent is to do about long transactions before it prepares to stop. It reports the transactions older
 * than `minAgeMs` that outlasted the wait, or that it terminated.
 */
export type TransactionOrder = z.infer<typeof zTransactionOrder>;
const zTransactionOrder = z.discriminatedUnion("kind", [
  z.strictObject({ kind: z.literal("wait"), minAgeMs: zCount, forMs: zCount }),
  z.strictObject({ kind: z.literal("terminate"), minAgeMs: zCount }),
  /** Waits for the rollback of the transactions that the agent terminated last. */
  z.strictObject({ kind: z.literal("await-rollback"), forMs: zCount }),
]);

/**
 * Marks a `rebuild` or `provision` command that no operator requested. The old data that the host saves during such a
 * rebuild is eventually deleted.
 */
export type AutomaticRebuild = z.infer<typeof zAutomaticRebuild>;
const zAutomaticRebuild = z.strictObject({
  /** The id (incarnation) of the data directory that the rebuild discards. */
  incarnation: z.string(),
  /** The ids of earlier data directories whose lost writes no operator has acknowledged. The host must keep them. */
  held: z.array(z.string()),
  /**
   * The ids of earlier data directories whose lost writes an operator has acknowledged. Saved data that was once listed
   * in `held` may be deleted only when it is listed here. Being absent from `held` is not enough, because a coordinator
   * can lose state.
   */
  acknowledged: z.array(z.string()),
});

/**
 * Lets a rebuild overwrite the old data instead of keeping it beside a clone: `rebuild` then rewinds, and `provision`
 * first deletes the data. Spec: RECOVER-6
 */
export type InPlace = z.infer<typeof zInPlace>;
const zInPlace = z.enum(["always", "if-no-room"]);

const COPY = { upstream: zUpstream, automatic: zAutomaticRebuild.optional(), inPlace: zInPlace.optional() };
const zProof = z.enum(["founded", "released", "expired", "revoked", "asserted"]);

/** `id` is never reused. */
function command<const Kind extends string, Fields extends z.ZodRawShape>(kind: Kind, fields: Fields) {
  return z.strictObject({ kind: z.literal(kind), id: zId, op: zCount, epoch: zCount, deadlineMs: zCount, ...fields });
}

/** How a MariaDB or MySQL primary will be stopped in a switch, so that it can prepare for that. */
export type SwitchStopOptions = Pick<Extract<Command, { kind: "prepare" }>, "mayDemote" | "isUrgent">;
export type Command = z.infer<typeof zCommand>;
export const zCommand = z.discriminatedUnion("kind", [
  /** Bootstrap this member as the primary while its server is already serving clients. No session is interrupted. */
  command("adopt", {}),
  /**
   * Open the server in `epoch`; always sent together with the lease of that epoch. The log continues on timeline
   * `timeline` or a higher one, which no earlier epoch can have used.
   */
  command("promote", { proof: zProof, timeline: zTimeline }),
  /** Stream from `upstream`. This ends a freeze by this or an earlier operation. */
  command("follow", { upstream: zUpstream }),
  /** Stop receiving log, in a way that survives a restart, and report the final position. */
  command("freeze", { proof: zProof }),
  /**
   * Make certain that the server cannot write, and report `released`. A clean shutdown may take up to `patienceMs`, but
   * no longer than the lease runs. After that the fence escalates. With `mayDemote` the server may
   * keep running as a replica instead, and the result's value is then `DEMOTED`.
   */
  command("fence", { patienceMs: zCount, mayDemote: zSet }),
  /**
   * Write a checkpoint while clients continue, so that the following shutdown is short, and report long transactions.
   * `transactions` is sent only to an agent that has reported some. With `isUrgent` the host is about to stop the
   * server, whether or not the switch has finished.
   */
  command("prepare", { transactions: zTransactionOrder.optional(), isUrgent: zSet, mayDemote: zSet }),
  /**
   * Block sessions. New and idle sessions are terminated immediately, and the others when their transaction ends or
   * after `drainMs`. The command is done when no session is left. `heir` is the successor. The result's value says how
   * many sessions were terminated, and whether the successor has confirmed all of their writes
   * (`shared/domain/session-block.ts`). The block ends automatically at the deadline. With `stallMs` it also ends, and
   * reports a stall, when a transaction has been idle for that long.
   */
  command("shut", { drainMs: zCount, heir: zName, stallMs: zCount.optional() }),
  /** Lift the session block. */
  command("reopen", {}),
  /** Query whether `upstream` accepts writes. The result's value is `writable`, `read-only` or `no-answer`. */
  command("ask-upstream", { upstream: zUpstream }),
  /**
   * Discard what this server's log holds beyond `fork`, and rebuild the data directory from `upstream`, by the method
   * that the agent's configuration allows. The discarded log is first copied aside. Leaves the server stopped.
   */
  command("rebuild", { ...COPY, fork: zLogPoint }),
  /**
   * Fetch from the agent `from` the log that its dead server has beyond this server's, up to `until`. The command's
   * epoch is that of the dead server. The command is done when the log is replayed, and its value is the number of
   * bytes.
   */
  command("fetch-tail", { from: zPeer, until: zLogPoint }),
  /** Start a stopped server, read-only. */
  command("start", {}),
  /**
   * Replace the data directory with a copy of `upstream`, whatever it contains. The old content is kept next to it.
   * Leaves the server stopped. While the copy runs, the result's value comes from `encodeCopyProgress`
   * (`shared/domain/copy-progress.ts`). With `fromBackup` the host's newest backup is restored instead; that is sent
   * only to an agent that reports `canRestore`.
   */
  command("provision", { ...COPY, fromBackup: zSet }),
  /** Shut a read-only server down cleanly, and start it again. */
  command("restart", {}),
  /** Abort the copy that a `provision` or `rebuild` is making. The command is done when no copy is running. */
  command("cancel", {}),
]);

export type Transaction = z.infer<typeof zTransaction>;
export const zTransaction = z.strictObject({
  /** The server's number for its session: a pid, or a connection id. */
  session: zCount,
  user: zText(MAX_TRANSACTIONS.text),
  database: zText(MAX_TRANSACTIONS.text),
  /** PostgreSQL's `application_name`, or else the client's address. */
  client: zText(MAX_TRANSACTIONS.text),
  ageMs: zCount,
  /** Whether the session waits for its client. */
  isIdle: z.boolean(),
});

export type Transactions = NonNullable<CommandResult["transactions"]>;
export type CommandResult = z.infer<typeof zCommandResult>;
export const zCommandResult = z.strictObject({
  id: zId,
  op: zCount,
  outcome: z.enum(["accepted", "done", "failed", "refused"]),
  /** A stable code for a failure or refusal; empty otherwise. */
  code: zText(64),
  /** The command's result in a form that the coordinator parses; empty if there is none. */
  value: zText(MAX_RESULT_TEXT.value),
  /** For people; no decision depends on it. */
  detail: zText(MAX_RESULT_TEXT.detail),
  /** The transactions that `prepare` found, or that `prepare` or `shut` terminated. */
  transactions: z.strictObject({ count: zCount, oldest: z.array(zTransaction).max(MAX_TRANSACTIONS.named) }).optional(),
});
