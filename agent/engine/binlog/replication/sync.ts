/**
 * Makes commits wait for replicas, through the server's semi-synchronous replication. The server accepts
 * acknowledgements from whichever replicas are first, and `acknowledgers.ts` controls who may send them. A commit waits
 * without a timeout.
 */
import type { SyncSet } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { isEnabled, type ServerConnection, type Ask } from "../connection/connection.ts";
import { ask, type Control, isReadOnly, patienceOf } from "../control.ts";
import { readMetadata, updateMetadata } from "../server/metadata.ts";
import { type Accounts, admit, admitted, dismissOthers, endStreams, namesOf, streamsOf } from "./acknowledgers.ts";
import { readStatus, readVariables, type SemiSync, setVariables, waitingFor } from "./semi-sync.ts";
import { until } from "../../../os/wait.ts";

/** How long replicas get to connect as semi-synchronous replicas, before commits start to wait for them. */
const OFFER_MS = 5_000;
const OFFER_POLL_MS = 50;
const WAKE_MS = 30_000;
/** How long commits in progress get to finish. Other tasks wait meanwhile. */
const COMMITS_MS = 1_000;

export interface Syncing extends Accounts {
  /** Whether a newer set has been requested. */
  isSuperseded: () => boolean;
}

/**
 * Makes commits wait for `k` of the `members`, or for nobody if `k` is 0. On a read-only server that takes effect when
 * it is promoted. Fails with `not-supported`, `superseded`, `commits-wait`, `foreign-acknowledger`, `not-in-time`.
 * Spec: SYNC-3
 */
export async function applySyncSet(context: Syncing, { k, members }: SyncSet): Promise<void> {
  const { semiSync, options } = context;
  if (k > 1 && semiSync.haveCommitsEnded === null)
    throw new Refusal("not-supported", "MariaDB waits for one replica only: `set durability sync 1`");
  const say: Ask = (sql) => ask(context, sql);
  updateMetadata(options.dataDirectory, { awaited: k });
  const isReplica = await isReadOnly(context);
  // On a primary this releases the waiting commits, which is correct because with `k` = 0 nothing is guaranteed. A
  // replica must never wait. Spec: SYNC-9
  if (k === 0 || isReplica) await setVariables(say, { enabled: "0" });
  if (k === 0) return;
  await install(context);
  const isCounting = k > 1 && !isReplica;
  if (isCounting) await refuseNewcomers(context, members);
  await admit(context, members);
  if (!isReplica) {
    if ((await awaitedBy(context)) < k) await untilOffered(context, k);
    await waitForReplicas(say, semiSync, k);
  }
  goOn(context);
  await (isCounting ? dismissCounted(context, members) : dismissOthers(context, members));
  if (!isReplica) await refuseForeign(context);
}

export async function install(accounts: Accounts): Promise<void> {
  if (await accounts.semiSync.install(accounts)) await endStreams(accounts, new Set());
}

/** Every commit from now on waits until `k` replicas have it. Fails with `not-supported`. */
export async function waitForReplicas(say: Ask, semiSync: SemiSync, k: number): Promise<void> {
  const { enabled } = await setVariables(say, waitingFor(k, semiSync));
  if (!enabled) throw new Refusal("not-supported", "the server has no plugin for semi-synchronous replication");
}

/**
 * Logs a statement that changes nothing, so that replicas have something to acknowledge. A MariaDB replica that
 * reconnects does not acknowledge what it already had, so a waiting commit would hang forever unless another one
 * follows.
 */
export async function wakeCommits(connection: ServerConnection, { noOperation }: SemiSync): Promise<void> {
  const { value } = await connection.askOne("SELECT @@global.read_only AS value", WAKE_MS);
  // A server that was restarted meanwhile is a replica, and must not write to its binary log.
  if (isEnabled(value) || connection.id === null) return;
  // Each statement uses a different table name, because a waiting statement keeps its name locked.
  await connection.ask(`${noOperation} interrex.wake_${Date.now()}`, WAKE_MS);
}

// A server that waits for two acknowledgements remembers the first, even after that replica has left the sync set.
// Together with that of a replica that joins later, it would confirm a commit that no single sync set has `k` times. So
// while a commit may still be waiting from before a member left, only the members of that time are admitted.

async function dismissCounted(context: Syncing, members: readonly string[]): Promise<void> {
  const { dataDirectory } = context.options;
  const [before, names] = [await admitted(context), namesOf(context, members)];
  if (before.some((name) => !names.includes(name))) updateMetadata(dataDirectory, { countedWith: before });
  await dismissOthers(context, members);
  if (readMetadata(dataDirectory).countedWith !== null) await forgetCounted(context);
}

async function refuseNewcomers(context: Syncing, members: readonly string[]): Promise<void> {
  const { countedWith } = readMetadata(context.options.dataDirectory);
  if (countedWith === null || namesOf(context, members).every((name) => countedWith.includes(name))) return;
  if (!(await forgetCounted(context)))
    throw new Refusal("commits-wait", "commits wait since a replica has left the sync set: no new one is admitted");
}

async function forgetCounted(context: Syncing): Promise<boolean> {
  const haveEnded = (await context.semiSync.haveCommitsEnded?.(context, COMMITS_MS)) === true;
  if (haveEnded) updateMetadata(context.options.dataDirectory, { countedWith: null });
  return haveEnded;
}

/** Returns how many replicas the server's commits currently wait for. */
async function awaitedBy(context: Syncing): Promise<number> {
  const { enabled, wait_point: point, wait_for_slave_count: count } = await readVariables((sql) => ask(context, sql));
  return enabled?.value === "1" && point?.value === context.semiSync.point ? Number(count?.value ?? 1) : 0;
}

/**
 * Waits briefly for `k` semi-synchronous replicas, so that clients are not blocked while replicas change their
 * accounts. If none connects, commits will wait, as was requested.
 */
async function untilOffered(context: Syncing, k: number): Promise<void> {
  const patience = new Deadline(Math.min(OFFER_MS, context.deadline.remainingMs / 2));
  await until(
    { everyMs: OFFER_POLL_MS },
    async () => patience.isOver || (await clientsOf(context)) >= k || goOn(context),
  );
}

/**
 * Fails if a replica that is not a member acknowledges commits, because the primary could then confirm commits that no
 * member has.
 */
async function refuseForeign(context: Syncing): Promise<void> {
  const patience = new Deadline(OFFER_MS);
  await waitFor("the end of the other replicas' acknowledgements", patienceOf(context), async () => {
    if ((await clientsOf(context)) <= (await streamsOf(context)).length) return true;
    if (patience.isOver) {
      const remedy = `SET GLOBAL rpl_semi_sync_${context.semiSync.words.replica}_enabled = 0, and restart its replication`;
      throw new Refusal("foreign-acknowledger", `a replica that is no member acknowledges commits: there ${remedy}`);
    }
    return goOn(context);
  });
}

/** Returns how many semi-synchronous replicas are connected. */
async function clientsOf(control: Control): Promise<number> {
  return Number((await readStatus((sql) => ask(control, sql)))["clients"] ?? 0);
}

function goOn({ isSuperseded }: Syncing): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of replicas is wanted");
}
