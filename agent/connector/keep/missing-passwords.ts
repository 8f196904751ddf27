/**
 * Detects before a switch that `password_file` no longer has an account's line, or has become unusable. Spec: KEEP-6
 */
import type { Upstream } from "#shared/domain/messages.ts";
import type { SessionAccount, KeepingOptions } from "./keeper.ts";

export type IsPasswordMissing = (account: SessionAccount, target: Upstream) => boolean;

/**
 * Caches the result for each account, because every lookup searches the file. Accounts beyond `maxAccounts` are assumed
 * to have a password.
 */
export function createMissingPasswordCheck(
  passwordFor: KeepingOptions["passwordFor"] | undefined,
  maxAccounts = Infinity,
): IsPasswordMissing {
  const isMissing = new Map<string, boolean>();
  return ({ user, database }, target) => {
    const key = `${target.member}\0${user}\0${database}`;
    if (passwordFor && !isMissing.has(key) && isMissing.size < maxAccounts)
      isMissing.set(key, passwordFor({ user, database }, { target }) === undefined);
    return isMissing.get(key) ?? false;
  };
}
