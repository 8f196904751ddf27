/** The remedy for an account that lacks rights. */
import type { Ask } from "../conditions/facts.ts";

/** Gives rights to the account that asks, with the host part that has matched. */
export async function grant(ask: Ask, rights: readonly string[], on = "*.*"): Promise<string> {
  const [row = {}] = await ask(
    `SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1))) AS account`,
  );
  return `on the primary: GRANT ${rights.join(", ")} ON ${on} TO ${String(row["account"])}`;
}
