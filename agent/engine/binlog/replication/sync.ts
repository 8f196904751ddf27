/**
 * Synchronous replication: commits that wait for a replica, by MariaDB's semi-synchronous replication.
 *
 * The server takes one acknowledgement, from whichever replica is first, so `k` is 1 at most. `acknowledgers.ts` says
 * who may acknowledge.
 *
 * A commit waits for as long as it takes, and others can read it meanwhile (AFTER_COMMIT). With AFTER_SYNC they could
 * not, but commits that wait would then lock the binary log. If their acknowledgement was lost with a replica's stream,
 * nothing more could be written that the replica would acknowledge, and they would wait for ever.
 */
import { setTimeout as pause } from "node:timers/promises";
import type { SyncSet } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal } from "../../refusal.ts";
import { type ServerConnection, textOf } from "../connection/connection.ts";
import { type Control, isReadOnly, untilNextLook } from "../control.ts";
import { updateMetadata } from "../server/metadata.ts";
import { type Accounts, admit, dismissOthers, streamsOf } from "./acknowledgers.ts";

/** How long the replicas get to offer acknowledgements, before commits wait for them. */
const OFFER_MS = 5_000;
const OFFER_POLL_MS = 50;
const WAKE_MS = 30_000;
/** Ten years, in ms: after that time the server would continue without a replica. */
export const ENDLESS_MS = 315_360_000_000;

export interface Syncing extends Control {
  /** Whether a newer set has been requested. */
  isSuperseded: () => boolean;
}

/**
 * Has commits wait for one of the members of `set`, or for nobody. A read-only server begins with that when it is opened.
 * Fails with `not-supported`, `superseded`, `foreign-acknowledger`, `not-in-time`.
 * Spec: SYNC-3
 */
export async function applySyncSet(context: Syncing, { k, members }: SyncSet): Promise<void> {
  if (k > 1) throw new Refusal("not-supported", "MariaDB waits for one replica only: `set durability sync 1`");
  const { connection, deadline } = context;
  const accounts = accountsFor(context);
  updateMetadata(context.options.dataDirectory, { awaited: k });
  const isReplica = await isReadOnly(context);
  if (k === 0 || isReplica) await stopWaiting(context);
  if (k === 0) return;
  await admit(accounts, members);
  if (!isReplica && !(await isWaiting(context))) {
    await untilOffered(context);
    await waitForReplicas(connection, deadline.remainingMs);
  }
  goOn(context);
  await dismissOthers(accounts, members);
  if (!isReplica) await refuseForeign(context, accounts);
}

export function accountsFor({ connection, deadline, options }: Control): Accounts {
  return { connection, replicationUser: options.replicationUser, ms: () => deadline.remainingMs };
}

/** Every commit from now on waits until a replica has it. */
export async function waitForReplicas(connection: ServerConnection, ms: number): Promise<void> {
  const deadline = new Deadline(ms);
  const settings = [
    "rpl_semi_sync_master_wait_point = AFTER_COMMIT",
    `rpl_semi_sync_master_timeout = ${ENDLESS_MS}`,
    "rpl_semi_sync_master_wait_no_slave = 1",
    "rpl_semi_sync_master_enabled = 1",
  ];
  for (const setting of settings) await connection.ask(`SET GLOBAL ${setting}`, deadline.remainingMs);
}

/**
 * Has the server send something more. A replica that comes back acknowledges nothing that it had before, so a commit
 * would wait for ever if no other follows it.
 */
export async function wakeCommits(connection: ServerConnection): Promise<void> {
  // It changes nothing, and is logged all the same. A server that was restarted meanwhile is a replica, and must not log it.
  // One that waits locks its table's name, so each has another.
  const statement = `IF @@global.read_only = 0 THEN DROP TABLE IF EXISTS interrex.wake_${Date.now()}; END IF`;
  await connection.ask(`BEGIN NOT ATOMIC ${statement}; END`, WAKE_MS);
}

/** A primary thereby acknowledges what waits: nothing is promised then. A replica must never wait. Spec: SYNC-9 */
async function stopWaiting({ connection, deadline }: Syncing): Promise<void> {
  await connection.ask("SET GLOBAL rpl_semi_sync_master_enabled = 0", deadline.remainingMs);
}

async function isWaiting({ connection, deadline }: Syncing): Promise<boolean> {
  const row = await connection.askOne(
    "SELECT @@global.rpl_semi_sync_master_enabled AS enabled, @@global.rpl_semi_sync_master_wait_point AS point",
    deadline.remainingMs,
  );
  return Number(row["enabled"]) === 1 && textOf(row["point"]) === "AFTER_COMMIT";
}

/** Clients need not wait while replicas change their accounts. Where none comes, commits wait: that is what was asked. */
async function untilOffered(context: Syncing): Promise<void> {
  const patience = new Deadline(Math.min(OFFER_MS, context.deadline.remainingMs / 2));
  while (!patience.isOver && (await clientsOf(context)) === 0) {
    goOn(context);
    await pause(OFFER_POLL_MS);
  }
}

/** A replica that is no member, and acknowledges commits all the same, would have them confirmed that no member has. */
async function refuseForeign(context: Syncing, accounts: Accounts): Promise<void> {
  const patience = new Deadline(OFFER_MS);
  while ((await clientsOf(context)) > (await streamsOf(accounts)).length) {
    if (patience.isOver) {
      const remedy = "SET GLOBAL rpl_semi_sync_slave_enabled = 0, and restart its replication";
      throw new Refusal("foreign-acknowledger", `a replica that is no member acknowledges commits: there ${remedy}`);
    }
    goOn(context);
    await untilNextLook(context, "the end of the other replicas' acknowledgements");
  }
}

/** How many replicas acknowledge commits. */
async function clientsOf({ connection, deadline }: Syncing): Promise<number> {
  const [row] = await connection.ask("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_clients'", deadline.remainingMs);
  return Number(row?.["Value"] ?? 0);
}

function goOn({ isSuperseded }: Syncing): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of replicas is wanted");
}
