/** Finds the accounts that a read-only MariaDB server does not refuse. What they write on a replica ends its replication. */
import { type Verdict, warning, well } from "../requirements.ts";
import { grant } from "../binlog/check.ts";
import { isServerRefusal, quoted, textOf, type Ask } from "../binlog/connection/connection.ts";

const MAX_NAMED = 5;
const ADMINISTRATORS = new Set(["root", "mariadb.sys", "mysql"]);

/** The bits of READ_ONLY ADMIN and SUPER. SUPER includes the first where it was granted before version 10.11. */
const HOLDERS_SQL = `
  SELECT CONVERT(user USING utf8mb4) AS user, CONVERT(host USING utf8mb4) AS host FROM mysql.global_priv
  WHERE CAST(JSON_VALUE(priv, '$.access') AS UNSIGNED)
    & IF(IFNULL(JSON_VALUE(priv, '$.version_id'), 0) < 101100, 1 << 33 | 1 << 15, 1 << 33)`;
const GRANTS_SQL = `
  SELECT CONVERT(user USING utf8mb4) AS user, CONVERT(host USING utf8mb4) AS host, CONVERT(role USING utf8mb4) AS role
  FROM mysql.roles_mapping`;
const CLIENTS_SQL = `
  SELECT DISTINCT user AS user FROM information_schema.processlist WHERE host LIKE '%:%' AND command <> 'Binlog Dump'`;

/** A role has no host. */
interface Grantee {
  user: string;
  host: string;
}

/** Who has the privilege, and the accounts that get it from each. */
async function readHolders(ask: Ask): Promise<{ holder: Grantee; accounts: Grantee[] }[]> {
  const read = async (sql: string) =>
    (await ask(sql)).map((row) => ({
      user: textOf(row["user"]),
      host: textOf(row["host"]),
      role: textOf(row["role"]),
    }));
  const [holders, grants] = [await read(HOLDERS_SQL), await read(GRANTS_SQL)];
  return holders.map((holder) => ({ holder, accounts: accountsWith(holder, grants) }));
}

/** Those that have a session over TCP, by their user names. Spec: PROOF-8 */
export async function privilegedClients(ask: Ask): Promise<string[]> {
  const names = new Set((await readHolders(ask)).flatMap(({ accounts }) => accounts.map(({ user }) => user)));
  const clients = (await ask(CLIENTS_SQL)).map(({ user }) => textOf(user));
  return clients.filter((user) => names.has(user) || names.has("PUBLIC"));
}

export async function checkWriters(ask: Ask, agent: string): Promise<Verdict> {
  try {
    const isForeign = ({ user }: Grantee) => user !== agent && !ADMINISTRATORS.has(user);
    const found = (await readHolders(ask))
      .map(({ holder, accounts }) => ({ holder, accounts: accounts.filter(isForeign) }))
      .filter(({ accounts }) => accounts.length > 0);
    if (found.length === 0) return well("none but administrators");
    const named = found.flatMap(({ holder, accounts }) =>
      accounts.map((each) => (each === holder ? nameOf(each) : `${nameOf(each)} through the role ${nameOf(holder)}`)),
    );
    const revoke = `REVOKE READ_ONLY ADMIN ON *.* FROM ${found.map(({ holder }) => nameOf(holder)).join(", ")}`;
    const more = named.length > MAX_NAMED ? ` and ${named.length - MAX_NAMED} more` : "";
    return warning(
      named.slice(0, MAX_NAMED).join(", ") + more,
      `if applications use them, run \`${revoke}\` on the primary`,
    );
  } catch (error) {
    if (!isServerRefusal(error)) throw error;
    return warning("the agent may not read who has which rights", await grant(ask, ["SELECT"], "mysql.*"));
  }
}

/** The accounts that have the rights of `holder`, also through roles of roles. PUBLIC stands for all accounts. */
function accountsWith(holder: Grantee, grants: readonly (Grantee & { role: string })[]): Grantee[] {
  const reached = new Map([[nameOf(holder), holder]]);
  for (const { user, host } of reached.values())
    for (const each of grants) if (host === "" && each.role === user) reached.set(nameOf(each), each);
  return [...reached.values()].filter(({ user, host }) => host !== "" || user === "PUBLIC");
}

function nameOf({ user, host }: Grantee): string {
  if (host !== "") return `${quoted(user)}@${quoted(host)}`;
  return user === "PUBLIC" ? user : quoted(user);
}
