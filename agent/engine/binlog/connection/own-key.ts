/** Watches the TLS key that this host's server shows. Spec: TLS-5 */
import { Deadline } from "../../../os/deadline.ts";
import type { KeyGuard, KnownKeys } from "../../known-keys.ts";
import type { Chain } from "../../server-key.ts";
import { type ConnectionTarget, type QueryFn, withConnection } from "./connection.ts";

const CHECK_EVERY_MS = 3_000;
/** One of these changes when a running server loads another certificate: by `FLUSH SSL`, or by `ALTER INSTANCE RELOAD TLS`. */
const STAMP_SQL = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_flush', 'Com_alter_instance')";
/** MariaDB has the variable, and MySQL the status. */
const HAS_TLS_SQL = ["SHOW GLOBAL VARIABLES LIKE 'have_ssl'", "SHOW GLOBAL STATUS LIKE 'Ssl_server_not_after'"];

/** Returns a function to call after each probe of the running server. `life` changes when the server restarts. */
export function watchOwnKey(keys: KnownKeys, local: ConnectionTarget, query: QueryFn): (life: number) => Promise<void> {
  let last = { life: -1, stamp: "", next: new Deadline(0) };
  keys.readOwn = () => readOwnChain(local, query);
  return async (life) => {
    if (life === last.life && !last.next.isExpired) return;
    const check = (last = { life, stamp: life === last.life ? last.stamp : "", next: new Deadline(CHECK_EVERY_MS) });
    // The probe reports a server that does not respond.
    const stamp = await query(STAMP_SQL).then(JSON.stringify, () => check.stamp);
    const chain = stamp === check.stamp ? null : await keys.readOwn().catch(() => null);
    if (chain === null || last.life !== life) return;
    keys.recordOwn(chain);
    last.stamp = stamp;
  };
}

export async function hasTls(query: QueryFn): Promise<boolean> {
  for (const sql of HAS_TLS_SQL) {
    const [row] = await query(sql);
    if (row) return !/^(?:|NO|DISABLED)$/.test(String(row["Value"]));
  }
  return false;
}

/** A login over the Unix socket, because the server blocks a host whose handshakes end without one. */
async function readOwnChain(local: ConnectionTarget, query: QueryFn): Promise<Chain> {
  if (!(await hasTls(query))) return [];
  let shown: Chain = [];
  const guard: KeyGuard = { hasTls: () => true, verify: async (chain) => void (shown = chain), recordBinding() {} };
  await withConnection({ ...local, guard }, (connection) => connection.connect());
  return shown;
}
