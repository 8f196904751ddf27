/**
 * Which replicas may acknowledge commits.
 *
 * A primary takes an acknowledgement from any replica that offers some, and cannot choose. So a replica offers
 * them only while it streams with an account of its own, and a primary has that account exactly as long as its sync set
 * names the member. All other replicas stream with the common replication account, and acknowledge nothing.
 * Spec: SYNC-1
 */
import { streamNameOf } from "#shared/domain/successor.ts";
import { Refusal } from "../../refusal.ts";
import { codeOf, quoted, textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import { crc32 } from "../log/events.ts";
import type { BinlogOptions } from "../options.ts";
import type { SemiSync } from "./semi-sync.ts";

const NO_SUCH_USER = new Set<unknown>([1_133, 1_141, 1_269, 1_396]);

/** The account with which a member streams when it acknowledges. A name that is too long ends in a checksum. */
export function acknowledgerOf(replicationUser: string, member: string, longest = Infinity): string {
  const prefix = prefixOf(replicationUser);
  if (prefix.length + member.length <= longest) return `${prefix}${member}`;
  const sum = `~${crc32(Buffer.from(member)).toString(36)}`;
  return `${prefix}${member.slice(0, Math.max(0, longest - prefix.length - sum.length))}${sum}`;
}

/** That of this host's member. */
export function ownAcknowledger(
  { replicationUser, applicationName, streamTag }: BinlogOptions,
  longest: number,
): string {
  return acknowledgerOf(replicationUser, streamNameOf(applicationName, streamTag), longest);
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

export interface Accounts extends Control {
  semiSync: SemiSync;
  /** Called before an account is changed. */
  onChange?: () => void;
}

export function namesOf({ options, semiSync }: Accounts, members: readonly string[]): string[] {
  return members.map((member) => acknowledgerOf(options.replicationUser, member, semiSync.longestUser));
}

/** Gives each of these members its account, with the password and all conditions of the common one. */
export async function admit(accounts: Accounts, members: readonly string[]): Promise<void> {
  const { replicationUser } = accounts.options;
  const common = (await accountsOf(accounts)).filter(({ user }) => user === replicationUser);
  const statements: string[] = [];
  for (const { host } of common) {
    const model = await definitionOf(accounts, { user: replicationUser, host });
    for (const user of namesOf(accounts, members)) {
      const wanted = model.replace(nameIn(replicationUser), () => nameIn(user));
      // The statement would replace the common account, and take its rights away.
      if (wanted === model)
        throw new Refusal("account-not-copied", `${replicationUser}: give replicas an account with a plain name`);
      if ((await definitionOf(accounts, { user, host })) === wanted) continue;
      statements.push(...accounts.semiSync.creation(quotedName({ user, host }), wanted));
    }
  }
  await unlogged(accounts, statements);
}

/** Gives the members' accounts that there are the present password of the common one. */
export async function admitAgain(accounts: Accounts): Promise<void> {
  const { length } = prefixOf(accounts.options.replicationUser);
  await admit(accounts, [...new Set((await admitted(accounts)).map((name) => name.slice(length)))]);
}

/** The names of the members' own accounts that the server has. */
export async function admitted(accounts: Accounts): Promise<string[]> {
  return (await accountsOf(accounts))
    .map(({ user }) => user)
    .filter((user) => user !== accounts.options.replicationUser);
}

/** Takes the accounts of all other members away, and ends their streams. Resolves when none is left. */
export async function dismissOthers(accounts: Accounts, members: readonly string[]): Promise<void> {
  const named = new Set([accounts.options.replicationUser, ...namesOf(accounts, members)]);
  const others = (await accountsOf(accounts)).filter(({ user }) => !named.has(user));
  const statements = others.map((account) => `DROP USER IF EXISTS ${quotedName(account)}`);
  await unlogged(accounts, statements);
  while ((await endStreams(accounts, named)) > 0);
}

/** Ends the streams that may acknowledge, but for those of these accounts. Returns how many it has found. */
export async function endStreams(control: Control, spared: ReadonlySet<string>): Promise<number> {
  const streams = (await streamsOf(control)).filter(({ user }) => !spared.has(user));
  for (const { id } of streams) await ask(control, `KILL CONNECTION ${id}`).catch(() => {});
  return streams.length;
}

/** The sessions of replicas that may acknowledge. */
export async function streamsOf(control: Control): Promise<{ id: number; user: string }[]> {
  const rows = await ask(
    control,
    `SELECT id AS id, user AS user FROM information_schema.processlist WHERE ${isAcknowledgerSql("user", control.options.replicationUser)}`,
  );
  return rows.map((row) => ({ id: Number(row["id"]), user: textOf(row["user"]) }));
}

async function accountsOf(control: Control): Promise<Account[]> {
  const { replicationUser } = control.options;
  const rows = await ask(
    control,
    `SELECT user AS user, host AS host FROM mysql.user WHERE user = ${quoted(replicationUser)} OR ${isAcknowledgerSql("user", replicationUser)}`,
  );
  return rows.map((row) => ({ user: textOf(row["user"]), host: textOf(row["host"]) }));
}

/** The statement that creates an account; empty if there is no such one. */
async function definitionOf(control: Control, account: Account): Promise<string> {
  try {
    const [row = {}] = await ask(control, `SHOW CREATE USER ${quotedName(account)}`);
    return textOf(Object.values(row)[0]);
  } catch (error) {
    if (NO_SUCH_USER.has(codeOf(error))) return "";
    throw error;
  }
}

/** Each server has accounts of its own, so these statements must not reach the log. Fails with `session-lost`. */
async function unlogged(accounts: Accounts, statements: readonly string[]): Promise<void> {
  if (statements.length === 0) return;
  const { connection, semiSync } = accounts;
  accounts.onChange?.();
  await semiSync.unlocked(accounts, async () => {
    await ask(accounts, "SET SESSION sql_log_bin = 0");
    const session = connection.id;
    try {
      for (const sql of statements) {
        // A lost connection would be opened again, and log again.
        if (session === null || connection.id !== session) throw new Refusal("session-lost", "accounts are unchanged");
        await ask(accounts, sql);
      }
    } finally {
      if (connection.id === session) await ask(accounts, "SET SESSION sql_log_bin = 1");
    }
  });
}

function nameIn(user: string): string {
  return `\`${user}\`@`;
}

function quotedName({ user, host }: Account): string {
  return `${quoted(user)}@${quoted(host)}`;
}
