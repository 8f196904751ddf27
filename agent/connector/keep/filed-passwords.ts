/** Notices before a switch that `password_file` has lost a line, or has become unusable. Spec: KEEP-6 */
import type { Upstream } from "#shared/domain/messages.ts";
import type { Account, KeepingOptions } from "./keeper.ts";

/** Each costs a reading of the file. Of further accounts nothing is said. */
const MAX_ACCOUNTS = 100;

export type LacksPassword = (account: Account, target: Upstream) => boolean;

/** For one count of the sessions: it looks each account up once. */
export function lacksPasswordIn(passwordFor: KeepingOptions["passwordFor"] | undefined): LacksPassword {
  const lacks = new Map<string, boolean>();
  return ({ user, database }, target) => {
    const key = `${target.member}\0${user}\0${database}`;
    if (passwordFor && !lacks.has(key) && lacks.size < MAX_ACCOUNTS)
      lacks.set(key, passwordFor({ user, database }, { target }) === undefined);
    return lacks.get(key) ?? false;
  };
}
