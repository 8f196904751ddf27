/** Finds the rule of `pg_hba.conf` that applies to a connection: the first that matches, as in the server itself. */
import { BlockList, isIP } from "node:net";
import { dirname, join } from "node:path";
import type { PostgresOptions } from "../options.ts";
import { lookUpAccountName } from "../../../os/account.ts";

/** A row of `pg_hba_file_rules`. */
export interface HbaRule {
  /** File and line. */
  location: string;
  /** `local`, `host`, `hostssl`, `hostnossl`, `hostgssenc` or `hostnogssenc`. */
  type: string;
  databases: string[];
  users: string[];
  address: string | null;
  netmask: string | null;
  method: string;
  options: string[];
  /** Why the line is invalid, or null if it is valid. */
  error: string | null;
}

export interface HbaClient {
  /** Null for the Unix socket. */
  address: string | null;
  hasTls: boolean;
  user: string;
  /** Null for a replication stream. */
  database: string | null;
}

/**
 * Returns the first matching rule, or null if none matches and the server would reject the connection. Returns `unsure`
 * if the match depends on something that is not evaluated here, such as role membership, a regular expression or a host
 * name.
 */
export function findHbaRule(rules: readonly HbaRule[], client: HbaClient): HbaRule | "unsure" | null {
  for (const rule of rules) {
    if (rule.error !== null) continue;
    const matches = new Set<Match>([
      matchesType(rule, client),
      matchesDatabase(rule, client),
      matchesUser(rule, client),
      matchesAddress(rule, client),
    ]);
    if (matches.has(false)) continue;
    return matches.has("unsure") ? "unsure" : rule;
  }
  return null;
}

type Match = boolean | "unsure";

function matchesType({ type }: HbaRule, { address, hasTls }: HbaClient): boolean {
  if (type === "local") return address === null;
  if (address === null || type === "hostgssenc") return false;
  return type === "hostssl" ? hasTls : type !== "hostnossl" || !hasTls;
}

/** The keyword `all` matches every database, but not a physical replication connection. */
function matchesDatabase({ databases }: HbaRule, { database, user }: HbaClient): Match {
  if (database === null) return databases.includes("replication");
  return matchesAny(databases, (token) => {
    if (token === "all" || token === database) return true;
    if (token === "sameuser") return database === user;
    return token === "samerole" || token === "samegroup" || token.startsWith("/") ? "unsure" : false;
  });
}

function matchesUser({ users }: HbaRule, { user }: HbaClient): Match {
  return matchesAny(users, (token) => token === "all" || token === user || (/^[+/]/.test(token) ? "unsure" : false));
}

function matchesAny(tokens: string[], matches: (token: string) => Match): Match {
  const found = new Set(tokens.map((token) => matches(token)));
  if (found.has(true)) return true;
  return found.has("unsure") ? "unsure" : false;
}

function matchesAddress({ address, netmask }: HbaRule, client: HbaClient): Match {
  if (client.address === null || address === null || address === "all") return true;
  const family = isIP(address);
  // The address is a host name, `samehost` or `samenet`, which are not resolved here.
  if (family === 0 || netmask === null) return "unsure";
  if (isIP(client.address) !== family) return false;
  const kind = family === 4 ? "ipv4" : "ipv6";
  const network = new BlockList();
  network.addSubnet(address, computePrefixLength(netmask), kind);
  return network.check(client.address, kind);
}

/** Counts the bits that are set in the netmask. */
function computePrefixLength(netmask: string): number {
  const [separator, base] = isIP(netmask) === 4 ? [".", 10] : [":", 16];
  const groups = netmask.split(separator).map((group) => Number.parseInt(group || "0", base));
  return groups.reduce((sum, group) => sum + group.toString(2).replaceAll("0", "").length, 0);
}

/** Returns the operating system accounts that the agent connects as: its own and, if it runs as root, the server's. */
export function listAgentAccounts({ runAs }: Pick<PostgresOptions, "runAs">): Promise<string[]> {
  const own = process.geteuid?.() ?? 0;
  return Promise.all([...new Set([own, runAs?.uid ?? own])].map((uid) => lookUpAccountName(uid)));
}

/**
 * Returns a remedy that tells the operator which lines to add to `pg_hba.conf` and `pg_ident.conf` to admit the agent.
 */
export async function suggestAgentRule(
  options: Pick<PostgresOptions, "user" | "database" | "runAs">,
  hbaFile: string,
  identFile = join(dirname(hbaFile), "pg_ident.conf"),
): Promise<string> {
  const { user, database } = options;
  const accounts = await listAgentAccounts(options);
  const line = `put this line first in ${hbaFile}: local ${database} ${user} peer`;
  if (accounts.includes(user)) return line;
  return `${line} map=interrex; and this one in ${identFile}: interrex ${accounts.at(-1)} ${user}`;
}
