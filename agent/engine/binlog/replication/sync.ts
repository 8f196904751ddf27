/**
 * Synchronous replication: commits that wait for replicas, by the server's semi-synchronous replication. The server takes
 * acknowledgements from whichever replicas are first; `acknowledgers.ts` says who may give them. A commit waits for as
 * long as it takes.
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

/** How long the replicas get to offer acknowledgements, before commits wait for them. */
const OFFER_MS = 5_000;
const OFFER_POLL_MS = 50;
const WAKE_MS = 30_000;
/** How long commits that are under way get to end. Other tasks wait meanwhile. */
const COMMITS_MS = 1_000;

export interface Syncing extends Accounts {
  /** Whether a newer set has been requested. */
  isSuperseded: () => boolean;
}

/**
 * Has commits wait for `k` of the members of `set`, or for nobody. A read-only server begins with that when it is opened.
 * Fails with `not-supported`, `superseded`, `commits-wait`, `foreign-acknowledger`, `not-in-time`.
 * Spec: SYNC-3
 */
export async function applySyncSet(context: Syncing, { k, members }: SyncSet): Promise<void> {
  const { semiSync, options } = context;
  if (k > 1 && semiSync.haveCommitsEnded === null)
    throw new Refusal("not-supported", "MariaDB waits for one replica only: `set durability sync 1`");
  const say: Ask = (sql) => ask(context, sql);
  updateMetadata(options.dataDirectory, { awaited: k });
  const isReplica = await isReadOnly(context);
  // A primary thereby acknowledges what waits: nothing is promised then. A replica must never wait. Spec: SYNC-9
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
 * Has the server send something more. A replica of MariaDB that comes back acknowledges nothing that it had before, so a
 * commit would wait for ever if no other follows it.
 */
export async function wakeCommits(connection: ServerConnection, { noOperation }: SemiSync): Promise<void> {
  const { value } = await connection.askOne("SELECT @@global.read_only AS value", WAKE_MS);
  // A server that was restarted meanwhile is a replica, and must log nothing.
  if (isEnabled(value) || connection.id === null) return;
  // One that waits locks its table's name, so each has another.
  await connection.ask(`${noOperation} interrex.wake_${Date.now()}`, WAKE_MS);
}

// A server that counts to two remembers the first acknowledgement, also after its replica has left the set. With that of a
// replica that joins later it would confirm a commit that no sync set has `k` times. So while a commit may be waiting
// since a member left, only the members of that time are admitted.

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

/** For how many replicas commits wait. */
async function awaitedBy(context: Syncing): Promise<number> {
  const { enabled, wait_point: point, wait_for_slave_count: count } = await readVariables((sql) => ask(context, sql));
  return enabled?.value === "1" && point?.value === context.semiSync.point ? Number(count?.value ?? 1) : 0;
}

/** Clients need not wait while replicas change their accounts. Where none comes, commits wait: that is what was asked. */
async function untilOffered(context: Syncing, k: number): Promise<void> {
  const patience = new Deadline(Math.min(OFFER_MS, context.deadline.remainingMs / 2));
  await until(
    { everyMs: OFFER_POLL_MS },
    async () => patience.isOver || (await clientsOf(context)) >= k || goOn(context),
  );
}

/** A replica that is no member, and acknowledges commits all the same, would have them confirmed that no member has. */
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

/** How many replicas acknowledge commits. */
async function clientsOf(control: Control): Promise<number> {
  return Number((await readStatus((sql) => ask(control, sql)))["clients"] ?? 0);
}

function goOn({ isSuperseded }: Syncing): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of replicas is wanted");
}
