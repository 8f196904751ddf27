/**
 * Which replicas may acknowledge commits.
 *
 * A MariaDB primary takes an acknowledgement from any replica that offers some, and cannot choose. So a replica offers
 * them only while it streams with an account of its own, and a primary has that account exactly as long as its sync set
 * names the member. All other replicas stream with the common replication account, and acknowledge nothing.
 * Spec: SYNC-1
 */
import { Refusal } from "../../refusal.ts";
import { codeOf, quoted, type ServerConnection, textOf } from "../connection/connection.ts";

const NO_SUCH_USER = new Set<unknown>([1_133, 1_141, 1_269]);

/** The account with which a member streams when it acknowledges. */
export function acknowledgerOf(replicationUser: string, member: string): string {
  return `${prefixOf(replicationUser)}${member}`;
}

/** The common replication account, where `account` is a member's own one. `accounts`: all that may replicate. */
export function commonAccountOf(account: string, accounts: readonly string[]): string {
  return accounts.find((common) => account.startsWith(prefixOf(common))) ?? account;
}

function prefixOf(replicationUser: string): string {
  return `${replicationUser}.`;
}

/** A condition on a column with the names of accounts. */
export function isAcknowledgerSql(column: string, replicationUser: string): string {
  const prefix = prefixOf(replicationUser);
  return `LEFT(${column}, ${prefix.length}) = ${quoted(prefix)}`;
}

/** An account, as the server's tables have it. */
interface Account {
  user: string;
  host: string;
}

export interface Accounts {
  connection: ServerConnection;
  replicationUser: string;
  ms: () => number;
}

/** Gives each of these members its account, with the password and all conditions of the common one. */
export async function admit(accounts: Accounts, members: readonly string[]): Promise<void> {
  const { replicationUser } = accounts;
  const common = (await accountsOf(accounts)).filter(({ user }) => user === replicationUser);
  for (const { host } of common) {
    const model = await definitionOf(accounts, { user: replicationUser, host });
    for (const member of members) {
      const account = { user: acknowledgerOf(replicationUser, member), host };
      const wanted = model.replace(nameIn(replicationUser), () => nameIn(account.user));
      // The statement would replace the common account, and take its rights away.
      if (wanted === model)
        throw new Refusal("account-not-copied", `${replicationUser}: give replicas an account with a plain name`);
      if ((await definitionOf(accounts, account)) === wanted) continue;
      const creation = wanted.replace(/^CREATE USER/, "CREATE OR REPLACE USER");
      await unlogged(accounts, [creation, `GRANT REPLICATION SLAVE ON *.* TO ${quotedName(account)}`]);
    }
  }
}

/** Takes the accounts of all other members away, and ends their streams. Resolves when none is left. */
export async function dismissOthers(accounts: Accounts, members: readonly string[]): Promise<void> {
  const { connection, replicationUser, ms } = accounts;
  const named = new Set([replicationUser, ...members.map((member) => acknowledgerOf(replicationUser, member))]);
  const others = (await accountsOf(accounts)).filter(({ user }) => !named.has(user));
  for (const account of others) await unlogged(accounts, [`DROP USER IF EXISTS ${quotedName(account)}`]);
  for (;;) {
    const streams = (await streamsOf(accounts)).filter(({ user }) => !named.has(user));
    if (streams.length === 0) return;
    for (const { id } of streams) await connection.ask(`KILL CONNECTION ${id}`, ms()).catch(() => {});
  }
}

/** The sessions of replicas that may acknowledge. */
export async function streamsOf({
  connection,
  replicationUser,
  ms,
}: Accounts): Promise<{ id: number; user: string }[]> {
  const rows = await connection.ask(
    `SELECT id AS id, user AS user FROM information_schema.processlist WHERE ${isAcknowledgerSql("user", replicationUser)}`,
    ms(),
  );
  return rows.map((row) => ({ id: Number(row["id"]), user: textOf(row["user"]) }));
}

async function accountsOf({ connection, replicationUser, ms }: Accounts): Promise<Account[]> {
  const rows = await connection.ask(
    `SELECT user AS user, host AS host FROM mysql.user WHERE user = ${quoted(replicationUser)} OR ${isAcknowledgerSql("user", replicationUser)}`,
    ms(),
  );
  return rows.map((row) => ({ user: textOf(row["user"]), host: textOf(row["host"]) }));
}

/** The statement that creates an account; empty if there is no such one. */
async function definitionOf({ connection, ms }: Accounts, account: Account): Promise<string> {
  try {
    return textOf(Object.values(await connection.askOne(`SHOW CREATE USER ${quotedName(account)}`, ms()))[0]);
  } catch (error) {
    if (NO_SUCH_USER.has(codeOf(error))) return "";
    throw error;
  }
}

/**
 * Each server has accounts of its own, so these statements must not reach the log. In one statement, because a lost
 * connection would be opened again, and log again.
 */
async function unlogged({ connection, ms }: Accounts, statements: readonly string[]): Promise<void> {
  await connection.ask(`BEGIN NOT ATOMIC SET SESSION sql_log_bin = 0; ${statements.join("; ")}; END`, ms());
}

function nameIn(user: string): string {
  return `\`${user}\`@`;
}

function quotedName({ user, host }: Account): string {
  return `${quoted(user)}@${quoted(host)}`;
}
