/**
 * Finds the accounts that can write on a read-only MariaDB server. Such a write on a replica breaks its replication.
 */
import { type CheckFinding, warning, passing } from "../requirements.ts";
import { buildGrantRemedy } from "../binlog/check.ts";
import { isServerError, quoteString, type Row, columnText, type QueryFn } from "../binlog/connection/connection.ts";
import { until } from "../../os/wait.ts";

const MAX_NAMED = 5;
const ADMINISTRATORS = new Set(["root", "mariadb.sys", "mysql"]);

/**
 * Bit 33 is READ_ONLY ADMIN, and bit 15 is SUPER. SUPER includes READ_ONLY ADMIN if it was granted before version
 * 10.11.
 */
const HOLDERS_SQL = `
  SELECT CONVERT(user USING utf8mb4) AS user, CONVERT(host USING utf8mb4) AS host FROM mysql.global_priv
  WHERE CAST(JSON_VALUE(priv, '$.access') AS UNSIGNED)
    & IF(IFNULL(JSON_VALUE(priv, '$.version_id'), 0) < 101100, 1 << 33 | 1 << 15, 1 << 33)`;
const GRANTS_SQL = `
  SELECT CONVERT(user USING utf8mb4) AS user, CONVERT(host USING utf8mb4) AS host, CONVERT(role USING utf8mb4) AS role
  FROM mysql.roles_mapping`;
const CLIENTS_SQL = `
  SELECT id AS id, user AS user, host AS host, command = 'Sleep' AS idle
  FROM information_schema.processlist WHERE host LIKE '%:%' AND command <> 'Binlog Dump'`;
const DEFINERS_SQL =
  "SELECT DISTINCT CONVERT(definer USING utf8mb4) AS definer FROM mysql.proc WHERE security_type = 'DEFINER'";
const SAMPLES = { times: 10, everyMs: 20 };

/** An account or a role. A role has an empty host. */
interface Grantee {
  user: string;
  host: string;
}

/** Returns each account or role that was granted the privilege, with the accounts that have it through that grant. */
async function readHolders(query: QueryFn): Promise<{ holder: Grantee; accounts: Grantee[] }[]> {
  const read = async (sql: string) =>
    (await query(sql)).map((row) => ({
      user: columnText(row["user"]),
      host: columnText(row["host"]),
      role: columnText(row["role"]),
    }));
  const [holders, grants] = [await read(HOLDERS_SQL), await read(GRANTS_SQL)];
  return holders.map((holder) => ({ holder, accounts: listAccountsWith(holder, grants) }));
}

/**
 * Returns the user names of the TCP clients whose accounts can write on a read-only server.
 *
 * While a session runs a routine, trigger or view, the process list shows the definer's account instead of the
 * client's. So a busy session that shows exactly a privileged account is ambiguous. It is sampled again until it is
 * idle or shows another name. If it stays ambiguous, it counts as privileged unless that account has defined a routine.
 * Spec: PROOF-8
 */
export async function findPrivilegedClients(query: QueryFn): Promise<string[]> {
  const holders = (await readHolders(query)).flatMap(({ accounts }) => accounts);
  const names = new Set(holders.map(({ user }) => user));
  const accounts = new Set(holders.map(({ user, host }) => `${user}@${host}`));
  const list = async () =>
    (await query(CLIENTS_SQL)).map(parseClient).filter(({ user }) => names.has(user) || names.has("PUBLIC"));
  let unclear = await list();
  const certain = await until({ everyMs: SAMPLES.everyMs }, async (attemptIndex) => {
    const ids = new Set(unclear.map(({ id }) => id));
    if (attemptIndex > 0) unclear = (await list()).filter(({ id }) => ids.has(id));
    const found = unclear.filter(({ isIdle, account }) => isIdle || !accounts.has(account));
    return (found.length > 0 || unclear.length === 0 || attemptIndex === SAMPLES.times) && found;
  });
  if (certain.length > 0 || unclear.length === 0) return certain.map(({ user }) => user);
  const definers = new Set((await query(DEFINERS_SQL)).map(({ definer }) => columnText(definer)));
  return unclear.filter(({ account }) => !definers.has(account)).map(({ user }) => user);
}

function parseClient(row: Row): { id: number; user: string; account: string; isIdle: boolean } {
  const [user, host] = [columnText(row["user"]), columnText(row["host"]).replace(/:\d+$/, "")];
  return { id: Number(row["id"]), user, account: `${user}@${host}`, isIdle: Number(row["idle"]) === 1 };
}

export async function checkWriters(query: QueryFn, agent: string): Promise<CheckFinding> {
  try {
    const isApplicationAccount = ({ user }: Grantee) => user !== agent && !ADMINISTRATORS.has(user);
    const found = (await readHolders(query))
      .map(({ holder, accounts }) => ({ holder, accounts: accounts.filter(isApplicationAccount) }))
      .filter(({ accounts }) => accounts.length > 0);
    if (found.length === 0) return passing("none but administrators");
    const named = found.flatMap(({ holder, accounts }) =>
      accounts.map((each) =>
        each === holder ? formatGrantee(each) : `${formatGrantee(each)} through the role ${formatGrantee(holder)}`,
      ),
    );
    const revoke = `REVOKE READ_ONLY ADMIN ON *.* FROM ${found.map(({ holder }) => formatGrantee(holder)).join(", ")}`;
    const more = named.length > MAX_NAMED ? ` and ${named.length - MAX_NAMED} more` : "";
    return warning(
      named.slice(0, MAX_NAMED).join(", ") + more,
      `if applications use them, run \`${revoke}\` on the primary`,
    );
  } catch (error) {
    if (!isServerError(error)) throw error;
    return warning("the agent may not read who has which rights", await buildGrantRemedy(query, ["SELECT"], "mysql.*"));
  }
}

/**
 * Returns the accounts that have the privileges of `holder`, including through nested roles. PUBLIC stands for all
 * accounts.
 */
function listAccountsWith(holder: Grantee, grants: readonly (Grantee & { role: string })[]): Grantee[] {
  const reached = new Map([[formatGrantee(holder), holder]]);
  for (const { user, host } of reached.values())
    for (const each of grants) if (host === "" && each.role === user) reached.set(formatGrantee(each), each);
  return [...reached.values()].filter(({ user, host }) => host !== "" || user === "PUBLIC");
}

function formatGrantee({ user, host }: Grantee): string {
  if (host !== "") return `${quoteString(user)}@${quoteString(host)}`;
  return user === "PUBLIC" ? user : quoteString(user);
}
