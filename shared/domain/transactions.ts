/**
 * The open transactions that a switch waits for or terminates. Their statements are never reported, because they may
 * contain secrets.
 */
import { MAX_TRANSACTIONS } from "./wire/limits.ts";
import type { Transaction, Transactions } from "./messages.ts";

/** A transaction counts as long from this age on. */
export const LONG_TRANSACTION_MS = 1_000;

/** What a switch did about some transactions. `spared` means that the switch was refused because of them. */
export type TransactionFate =
  | { fate: "awaited"; forMs: number }
  | { fate: "terminated"; rollbackMs?: number }
  | { fate: "spared" };

/** Builds the `transactions` field of a command's result, within the limits of a poll. */
export function buildTransactionsReport(all: readonly Transaction[]): { transactions?: Transactions } {
  if (all.length === 0) return {};
  const oldest = all.toSorted((a, b) => b.ageMs - a.ageMs).slice(0, MAX_TRANSACTIONS.named);
  return { transactions: { count: all.length, oldest: oldest.map(withinLimits) } };
}

function withinLimits({ session, user, database, client, ageMs, isIdle }: Transaction): Transaction {
  return {
    session,
    user: truncate(user),
    database: truncate(database),
    client: truncate(client),
    ageMs: Math.floor(ageMs),
    isIdle,
  };
}

function truncate(text: string): string {
  return text.slice(0, MAX_TRANSACTIONS.text);
}

export function formatTransactionLines(transactions: Transactions): string[] {
  return formatSessionLines(transactions, (ageMs) => `, open for ${Math.floor(ageMs / 1_000)} s`);
}

/**
 * Returns one line for each listed session, and one for the rest. Control characters are replaced, because clients
 * choose the names.
 */
export function formatSessionLines(
  { count, oldest }: Transactions,
  formatAge: (ageMs: number) => string = () => "",
): string[] {
  const named = oldest.map(({ session, user, database, client, ageMs, isIdle }) =>
    `session ${session} (user=${user}, database=${database}, client=${client})${formatAge(ageMs)}, ${isIdle ? "idle" : "active"}`.replaceAll(
      /\p{C}/gu,
      "?",
    ),
  );
  return count > named.length ? [...named, `and ${count - named.length} more`] : named;
}
