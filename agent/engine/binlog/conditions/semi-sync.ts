/** What a MariaDB primary says about its semi-synchronous replication. */
import { setTimeout as pause } from "node:timers/promises";
import { followerIdOf } from "../replication/server-id.ts";
import { textOf } from "../connection/connection.ts";
import { isAcknowledgerSql } from "../replication/acknowledgers.ts";
import type { Ask, Look } from "./table.ts";

const PREFIX = "Rpl_semi_sync_master_";
const NAMES = ["status", "clients", "wait_sessions", "yes_tx", "no_tx"].map((name) => `'${PREFIX}${name}'`);

/** The stream of a member that connects again is counted twice for a moment. */
const CONFIRM = { times: 3, everyMs: 700 };

export async function semiSyncStatus(ask: Ask): Promise<NonNullable<Look["semiSync"]>> {
  const rows = await ask(`SHOW GLOBAL STATUS WHERE variable_name IN (${NAMES.join()})`);
  return Object.fromEntries(
    rows.map((row) => [textOf(row["Variable_name"]).slice(PREFIX.length), textOf(row["Value"])]),
  );
}

/** Counts the commits that have ended without an acknowledgement, until a later one is acknowledged. */
export class Unacknowledged {
  #last: { yes: number; no: number } | null = null;
  #count = 0;

  after(status: Look["semiSync"]): number {
    if (status === null) {
      this.forget();
      return 0;
    }
    const now = { yes: Number(status["yes_tx"]), no: Number(status["no_tx"]) };
    const last = this.#last ?? now;
    // If both have grown, it is not known which came last. FLUSH STATUS lets both begin again.
    if (now.no > last.no) this.#count += now.no - last.no;
    else if (now.yes > last.yes) this.#count = 0;
    this.#last = now;
    return this.#count;
  }

  forget(): void {
    this.#last = null;
    this.#count = 0;
  }
}

/**
 * The replicas that are no members, if more streams acknowledge than members may; otherwise null. The server counts the
 * streams that acknowledge, and does not say which they are. A member has an account of its own, and a server id that
 * its agent sets at run time: a copy from a backup may have the first, and not the second.
 * Spec: SYNC-1
 */
export async function strangersOf(ask: Ask, replicationUser: string): Promise<string[] | null> {
  for (let time = 1; ; time += 1) {
    const hosts = await ask("SHOW SLAVE HOSTS");
    const [row] = await ask(
      `SELECT COUNT(DISTINCT user) AS accounts,
         (SELECT variable_value FROM information_schema.global_status WHERE variable_name = '${PREFIX}clients') AS clients
       FROM information_schema.processlist WHERE command = 'Binlog Dump' AND ${isAcknowledgerSql("user", replicationUser)}`,
    );
    const others = hosts.filter((host) => !isOfMember(Number(host["Server_id"])));
    if (Number(row?.["clients"]) <= Math.min(Number(row?.["accounts"]), hosts.length - others.length)) return null;
    if (time === CONFIRM.times)
      return others.map(
        (host) => `${textOf(host["Host"])}:${String(host["Port"])} with server_id ${String(host["Server_id"])}`,
      );
    await pause(CONFIRM.everyMs);
  }
}

function isOfMember(serverId: number): boolean {
  return followerIdOf(serverId, "") === serverId;
}
