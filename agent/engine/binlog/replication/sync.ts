/**
 * Makes commits wait for replicas, through the server's semi-synchronous replication. The server accepts
 * acknowledgements from whichever replicas are first, and `acknowledgers.ts` controls who may send them. A commit waits
 * without a timeout.
 */
import type { SyncSet } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { isEnabled, type ServerConnection, type QueryFn } from "../connection/connection.ts";
import { runQuery, type Control, isReadOnly, taskPollOptions } from "../control.ts";
import { readMetadata, updateMetadata } from "../server/metadata.ts";
import {
  type AccountContext,
  createMemberAccounts,
  listMemberAccounts,
  dropOtherAccounts,
  terminateAcknowledgerStreams,
  memberAccountNames,
  listAcknowledgerStreams,
} from "./acknowledgers.ts";
import {
  readSemiSyncStatus,
  readSemiSyncVariables,
  type SemiSyncDialect,
  setSemiSyncVariables,
  semiSyncValuesFor,
} from "./semi-sync.ts";
import { until } from "../../../os/wait.ts";

/** How long replicas get to connect as semi-synchronous replicas, before commits start to wait for them. */
const CONNECT_GRACE_MS = 5_000;
const CONNECT_POLL_MS = 50;
const WAKE_MS = 30_000;
/** How long commits in progress get to finish. Other tasks wait meanwhile. */
const COMMITS_MS = 1_000;

export interface SyncSetContext extends AccountContext {
  /** Whether a newer set has been requested. */
  isSuperseded: () => boolean;
}

/**
 * Makes commits wait for `k` of the `members`, or for nobody if `k` is 0. On a read-only server that takes effect when
 * it is promoted. Fails with `not-supported`, `superseded`, `commits-wait`, `foreign-acknowledger`, `not-in-time`.
 * Spec: SYNC-3
 */
export async function applySyncSet(context: SyncSetContext, { k, members }: SyncSet): Promise<void> {
  const { semiSync, options } = context;
  if (k > 1 && semiSync.haveCommitsEnded === null)
    throw new Refusal("not-supported", "MariaDB waits for one replica only: `set durability sync 1`");
  const query: QueryFn = (sql) => runQuery(context, sql);
  updateMetadata(options.dataDirectory, { awaited: k });
  const isReplica = await isReadOnly(context);
  // Turn semi-synchronous replication off if `k` is 0, and on a replica, which must never wait. On a primary this
  // releases the waiting commits. That is correct, because with `k` = 0 nothing is guaranteed. Spec: SYNC-9
  if (k === 0 || isReplica) await setSemiSyncVariables(query, { enabled: "0" });
  if (k === 0) return;
  await installSemiSync(context);
  const needsSeveralAcks = k > 1 && !isReplica;
  if (needsSeveralAcks) await assertNewMembersSafe(context, members);
  await createMemberAccounts(context, members);
  if (!isReplica) {
    if ((await readRequiredAcks(context)) < k) await waitForAcknowledgers(context, k);
    await enableSemiSync(context, semiSync, k);
  }
  assertNotSuperseded(context);
  await (needsSeveralAcks ? dropCountedAccounts(context, members) : dropOtherAccounts(context, members));
  if (!isReplica) await assertNoForeignAcknowledger(context);
}

export async function installSemiSync(context: AccountContext): Promise<void> {
  if (await context.semiSync.install(context)) await terminateAcknowledgerStreams(context, new Set());
}

/** Every commit from now on waits until `k` replicas have it. Fails with `not-supported`. */
export async function enableSemiSync(control: Control, semiSync: SemiSyncDialect, k: number): Promise<void> {
  const values = semiSyncValuesFor(k, semiSync, readMetadata(control.options.dataDirectory));
  const { enabled } = await setSemiSyncVariables((sql) => runQuery(control, sql), values);
  if (!enabled) throw new Refusal("not-supported", "the server has no plugin for semi-synchronous replication");
}

/**
 * Logs a statement that changes nothing, so that replicas have something to acknowledge. That covers all earlier
 * commits, which a MariaDB replica does not acknowledge if it already had them when it connected.
 */
export async function wakeCommits(connection: ServerConnection, { noOperation }: SemiSyncDialect): Promise<void> {
  const { value } = await connection.queryOne("SELECT @@global.read_only AS value", WAKE_MS);
  // A server that was restarted meanwhile is a replica, and must not write to its binary log.
  if (isEnabled(value) || connection.id === null) return;
  // Each statement uses a different table name, because a waiting statement keeps its name locked.
  await connection.query(`${noOperation} interrex.wake_${Date.now()}`, WAKE_MS);
}

// Drops the accounts of members that have left the sync set, when commits need several acknowledgements.
//
// The server keeps counting a replica's acknowledgement after that replica has left. Together with one from a replica
// that joins later, it could confirm a commit that never was on `k` members of one sync set. So the previous accounts
// are stored in `countedWith`. Until the waiting commits have ended, `assertNewMembersSafe` admits no other member.

async function dropCountedAccounts(context: SyncSetContext, members: readonly string[]): Promise<void> {
  const { dataDirectory } = context.options;
  const [before, names] = [await listMemberAccounts(context), memberAccountNames(context, members)];
  if (before.some((name) => !names.includes(name))) updateMetadata(dataDirectory, { countedWith: before });
  await dropOtherAccounts(context, members);
  if (readMetadata(dataDirectory).countedWith !== null) await clearCountedIfCommitsEnded(context);
}

async function assertNewMembersSafe(context: SyncSetContext, members: readonly string[]): Promise<void> {
  const { countedWith } = readMetadata(context.options.dataDirectory);
  if (countedWith === null || memberAccountNames(context, members).every((name) => countedWith.includes(name))) return;
  if (!(await clearCountedIfCommitsEnded(context)))
    throw new Refusal("commits-wait", "commits wait since a replica has left the sync set: no new one is admitted");
}

async function clearCountedIfCommitsEnded(context: SyncSetContext): Promise<boolean> {
  const haveEnded = (await context.semiSync.haveCommitsEnded?.(context, COMMITS_MS)) === true;
  if (haveEnded) updateMetadata(context.options.dataDirectory, { countedWith: null });
  return haveEnded;
}

/** Returns how many replicas the server's commits currently wait for. */
async function readRequiredAcks(context: SyncSetContext): Promise<number> {
  const { enabled, wait_for_slave_count: count } = await readSemiSyncVariables((sql) => runQuery(context, sql));
  return enabled?.value === "1" ? Number(count?.value ?? 1) : 0;
}

/**
 * Waits briefly for `k` semi-synchronous replicas, so that clients are not blocked while replicas change their
 * accounts. If none connects, commits will wait, as was requested.
 */
async function waitForAcknowledgers(context: SyncSetContext, k: number): Promise<void> {
  const timeout = new Deadline(Math.min(CONNECT_GRACE_MS, context.deadline.remainingMs / 2));
  await until(
    { everyMs: CONNECT_POLL_MS },
    async () => timeout.isExpired || (await countSemiSyncClients(context)) >= k || assertNotSuperseded(context),
  );
}

/**
 * Fails if a replica that is not a member acknowledges commits, because the primary could then confirm commits that no
 * member has.
 */
async function assertNoForeignAcknowledger(context: SyncSetContext): Promise<void> {
  const timeout = new Deadline(CONNECT_GRACE_MS);
  await waitFor("the end of the other replicas' acknowledgements", taskPollOptions(context), async () => {
    if ((await countSemiSyncClients(context)) <= (await listAcknowledgerStreams(context)).length) return true;
    if (timeout.isExpired) {
      const remedy = `SET GLOBAL rpl_semi_sync_${context.semiSync.terms.replica}_enabled = 0, and restart its replication`;
      throw new Refusal("foreign-acknowledger", `a replica that is no member acknowledges commits: there ${remedy}`);
    }
    return assertNotSuperseded(context);
  });
}

/** Returns how many semi-synchronous replicas are connected. */
async function countSemiSyncClients(control: Control): Promise<number> {
  return Number((await readSemiSyncStatus((sql) => runQuery(control, sql)))["clients"] ?? 0);
}

function assertNotSuperseded({ isSuperseded }: SyncSetContext): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of replicas is wanted");
}
