/**
 * Controls which replicas may acknowledge commits. The members that may do so are the primary's sync set.
 *
 * A primary accepts an acknowledgement from any semi-synchronous replica, and cannot choose among them. So accounts
 * make the choice. The primary has a separate account for each member of its sync set, and for no other. A replica
 * enables semi-synchronous replication only while it streams with its own account. All other replicas stream with the
 * common replication account, and acknowledge nothing. Spec: SYNC-1
 */
import { crc32 } from "node:zlib";
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import { Refusal } from "../../refusal.ts";
import { getErrorCode, quoteString, columnText, type QueryFn } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import type { BinlogOptions } from "../options.ts";
import type { SemiSyncDialect } from "./semi-sync.ts";

const NO_SUCH_USER = new Set<unknown>([1_133, 1_141, 1_269, 1_396]);

/**
 * Returns the account with which a member streams when it acknowledges. A name that would be too long is shortened, and
 * ends in a checksum.
 */
export function acknowledgerAccountName(replicationUser: string, member: string, longest = Infinity): string {
  const prefix = accountPrefix(replicationUser);
  if (prefix.length + member.length <= longest) return `${prefix}${member}`;
  const sum = `~${crc32(Buffer.from(member)).toString(36)}`;
  return `${prefix}${member.slice(0, Math.max(0, longest - prefix.length - sum.length))}${sum}`;
}

/** Returns the acknowledging account of this host's member. */
export function ownAcknowledger(
  { replicationUser, applicationName, streamTag }: BinlogOptions,
  longest: number,
): string {
  return acknowledgerAccountName(replicationUser, buildStreamName(applicationName, streamTag), longest);
}

/**
 * Maps a member's own account to the common replication account, and returns any other account unchanged. `accounts`
 * lists all accounts that may replicate.
 */
export function findCommonAccount(account: string, accounts: readonly string[]): string {
  return accounts.find((common) => account.startsWith(accountPrefix(common))) ?? account;
}

function accountPrefix(replicationUser: string): string {
  return `${replicationUser}.`;
}

/** Returns an SQL condition that is true if the user name in `column` is a member's own account. */
export function isAcknowledgerSql(column: string, replicationUser: string): string {
  const prefix = accountPrefix(replicationUser);
  return `LEFT(${column}, ${prefix.length}) = ${quoteString(prefix)}`;
}

/** An account, as it appears in `mysql.user`. */
export interface Account {
  user: string;
  host: string;
}

export interface AccountContext extends Control {
  semiSync: SemiSyncDialect;
  /** Called before an account is changed. */
  onChange?: () => void;
}

export function memberAccountNames({ options, semiSync }: AccountContext, members: readonly string[]): string[] {
  return members.map((member) => acknowledgerAccountName(options.replicationUser, member, semiSync.maxUserLength));
}

/** Creates or updates the account of each of these members, with the password and all options of the common account. */
export async function createMemberAccounts(context: AccountContext, members: readonly string[]): Promise<void> {
  const { replicationUser } = context.options;
  const accounts = await listAccounts(context);
  const common = accounts.filter(({ user }) => user === replicationUser);
  const statements: string[] = [];
  for (const { host } of common) {
    const model = await showCreateUser(context, { user: replicationUser, host });
    for (const user of memberAccountNames(context, members)) {
      const wanted = model.replace(formatUserPart(replicationUser), () => formatUserPart(user));
      // If the name was not substituted, the statement would replace the common account and drop its privileges.
      if (wanted === model)
        throw new Refusal("account-not-copied", `${replicationUser}: give replicas an account with a plain name`);
      const isGranted = accounts.some((each) => each.user === user && each.host === host && each.mayReplicate);
      if (isGranted && (await showCreateUser(context, { user, host })) === wanted) continue;
      statements.push(...context.semiSync.buildCreateStatements(quotedName({ user, host }), wanted));
    }
  }
  await runUnlogged(context, statements);
}

/** Copies the current password of the common account to all existing member accounts. */
export async function refreshMemberAccounts(context: AccountContext): Promise<void> {
  const { length } = accountPrefix(context.options.replicationUser);
  await createMemberAccounts(context, [
    ...new Set((await listMemberAccounts(context)).map((name) => name.slice(length))),
  ]);
}

/** Lists the member accounts that exist on the server. */
export async function listMemberAccounts(context: AccountContext): Promise<string[]> {
  return (await listAccounts(context))
    .map(({ user }) => user)
    .filter((user) => user !== context.options.replicationUser);
}

/**
 * Drops the accounts of all members except `members`, and terminates their streams. Resolves when no such stream is
 * left.
 */
export async function dropOtherAccounts(context: AccountContext, members: readonly string[]): Promise<void> {
  const named = new Set([context.options.replicationUser, ...memberAccountNames(context, members)]);
  const others = (await listAccounts(context)).filter(({ user }) => !named.has(user));
  const statements = others.map((account) => `DROP USER IF EXISTS ${quotedName(account)}`);
  await runUnlogged(context, statements);
  while ((await terminateAcknowledgerStreams(context, named)) > 0);
}

/** Terminates the streams of member accounts, except those of the `spared` accounts. Returns how many it found. */
export async function terminateAcknowledgerStreams(control: Control, spared: ReadonlySet<string>): Promise<number> {
  const streams = (await listAcknowledgerStreams(control)).filter(({ user }) => !spared.has(user));
  for (const { id } of streams) await runQuery(control, `KILL CONNECTION ${id}`).catch(() => {});
  return streams.length;
}

/** Lists the sessions of the replicas that may acknowledge. */
export async function listAcknowledgerStreams(control: Control): Promise<{ id: number; user: string }[]> {
  const rows = await runQuery(
    control,
    `SELECT id AS id, user AS user FROM information_schema.processlist WHERE ${isAcknowledgerSql("user", control.options.replicationUser)}`,
  );
  return rows.map((row) => ({ id: Number(row["id"]), user: columnText(row["user"]) }));
}

function listAccounts(control: Control): ReturnType<typeof listReplicationAccounts> {
  return listReplicationAccounts((sql) => runQuery(control, sql), control.options.replicationUser);
}

/** Lists the rows of the common account and of the members' own. */
export async function listReplicationAccounts(
  query: QueryFn,
  replicationUser: string,
): Promise<(Account & { mayReplicate: boolean })[]> {
  const rows = await query(
    `SELECT user AS user, host AS host, repl_slave_priv AS may FROM mysql.user WHERE user = ${quoteString(replicationUser)} OR ${isAcknowledgerSql("user", replicationUser)}`,
  );
  return rows.map((row) => ({
    user: columnText(row["user"]),
    host: columnText(row["host"]),
    mayReplicate: columnText(row["may"]) === "Y",
  }));
}

/** Returns the account's CREATE USER statement, or the empty string if the account does not exist. */
async function showCreateUser(control: Control, account: Account): Promise<string> {
  try {
    const [row = {}] = await runQuery(control, `SHOW CREATE USER ${quotedName(account)}`);
    return columnText(Object.values(row)[0]);
  } catch (error) {
    if (NO_SUCH_USER.has(getErrorCode(error))) return "";
    throw error;
  }
}

/**
 * Runs the statements with `sql_log_bin = 0`, because each server has its own set of member accounts. Fails with
 * `session-lost`.
 */
export async function runUnlogged(context: AccountContext, statements: readonly string[]): Promise<void> {
  if (statements.length === 0) return;
  const { connection, semiSync } = context;
  context.onChange?.();
  await semiSync.withAccountsWritable(context, async () => {
    await runQuery(context, "SET SESSION sql_log_bin = 0");
    const session = connection.id;
    try {
      for (const sql of statements) {
        // A lost connection would be reopened with binary logging enabled again.
        if (session === null || connection.id !== session) throw new Refusal("session-lost", "accounts are unchanged");
        await runQuery(context, sql);
      }
    } finally {
      if (connection.id === session) await runQuery(context, "SET SESSION sql_log_bin = 1");
    }
  });
}

function formatUserPart(user: string): string {
  return `\`${user}\`@`;
}

export function quotedName({ user, host }: Account): string {
  return `${quoteString(user)}@${quoteString(host)}`;
}
