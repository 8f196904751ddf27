/** Compares two lists of `pg_hba.conf` rules, to find logins that one accepts and the other does not. */

/** A row of `pg_hba_file_rules`. */
export interface LoginRule {
  type: string;
  databases: string[];
  users: string[];
  /** A network such as `10.0.0.0/8`, a host name or a keyword; empty for the Unix socket. */
  address: string;
  method: string;
  options: string[];
}

/**
 * A login that only one list accepts. `admitting` is the rule that accepts it. `instead` is the rule that matches it in
 * the other list, or null if none does.
 */
export interface RejectedLogin {
  admitting: LoginRule;
  instead: LoginRule | null;
}

/**
 * A class of logins. Role membership, patterns and host names cannot be resolved here, so each of them matches only the
 * same text. `all` stands for any name that no rule mentions. `address` is a name, or a network in the form that
 * `networkToBits` returns. Spec: ALIKE-2
 */
interface LoginClass {
  transport: string;
  database: string;
  user: string;
  address: string;
}

type ExpandedRule = LoginClass & { rule: LoginRule };

/** Limits the work for two long lists that have little in common. */
const MAX_OVERLAPS = 2_000;

/** Formats a rule as a line of pg_hba.conf. */
export function formatLoginRule({ type, databases, users, address, method, options }: LoginRule): string {
  return [type, databases.join(), users.join(), address, method, ...options].filter(Boolean).join(" ");
}

/**
 * Finds the rules of `before` that accept network logins which `after` rejects, or accepts only with different
 * credentials.
 */
export function findRejectedLogins(
  before: readonly LoginRule[],
  after: readonly LoginRule[],
  hasTls: boolean,
): RejectedLogin[] {
  const hasGss = before.some(({ type }) => type === "hostgssenc");
  const transports = ["plain", ...(hasTls ? ["tls"] : []), ...(hasGss ? ["gss"] : [])];
  const [old = [], next = []] = [before, after].map((rules) => rules.flatMap((rule) => expand(rule, transports)));
  const found = new Map<string, RejectedLogin>();
  for (const login of [...old, ...listOverlaps(old, next)]) {
    const admitting = old.find((each) => covers(each, login))?.rule;
    if (!admitting || admitting.method === "reject") continue;
    const instead = next.find((each) => covers(each, login))?.rule ?? null;
    if (instead && acceptsSameCredentials(instead, admitting)) continue;
    found.set(JSON.stringify([admitting, instead]), { admitting, instead });
  }
  return [...found.values()];
}

/**
 * Lists the logins that match both an old and a new rule, where the new one does not accept the same credentials. They
 * need their own test, because a narrow rule early in `next` may catch some of the logins that a later rule would
 * accept.
 */
function listOverlaps(old: readonly ExpandedRule[], next: readonly ExpandedRule[]): LoginClass[] {
  const logins: LoginClass[] = [];
  for (const newLogin of next) {
    for (const oldLogin of old) {
      if (oldLogin.transport !== newLogin.transport || acceptsSameCredentials(newLogin.rule, oldLogin.rule)) continue;
      const database = narrower(oldLogin.database, newLogin.database, coversName);
      const user = database && narrower(oldLogin.user, newLogin.user, coversName);
      const address = user && narrower(oldLogin.address, newLogin.address, coversAddress);
      if (address && logins.push({ transport: oldLogin.transport, database, user, address }) === MAX_OVERLAPS)
        return logins;
    }
  }
  return logins;
}

function narrower(a: string, b: string, contains: (wide: string, narrow: string) => boolean): string | null {
  if (contains(a, b)) return b;
  return contains(b, a) ? a : null;
}

function covers(wide: LoginClass, narrow: LoginClass): boolean {
  return (
    wide.transport === narrow.transport &&
    coversName(wide.user, narrow.user) &&
    (coversName(wide.database, narrow.database) || (wide.database === "sameuser" && isOwnDatabase(narrow))) &&
    coversAddress(wide.address, narrow.address)
  );
}

function isOwnDatabase({ database, user }: LoginClass): boolean {
  return database === user && user !== "all";
}

function coversName(wide: string, narrow: string): boolean {
  return wide === "all" || wide === narrow;
}

function coversAddress(wide: string, narrow: string): boolean {
  if (!/^[46]:/.test(narrow)) return wide === narrow || wide === "4:";
  return /^[46]:/.test(wide) && narrow.startsWith(wide);
}

/**
 * Whether `rule` accepts the credentials that `former` accepts. The methods `md5` and `password` accept a password no
 * matter how it is stored.
 */
function acceptsSameCredentials(rule: LoginRule, former: LoginRule): boolean {
  if (!rule.options.every((option) => former.options.includes(option))) return false;
  if (rule.method === "trust") return true;
  if (rule.options.length !== former.options.length) return false;
  const takesAnyPassword = rule.method === "md5" || rule.method === "password";
  return rule.method === former.method || (takesAnyPassword && /^(?:md5|password|scram-sha-256)$/.test(former.method));
}

const TRANSPORTS: Record<string, readonly string[]> = {
  host: ["plain", "tls", "gss"],
  hostssl: ["tls"],
  hostnossl: ["plain", "gss"],
  hostgssenc: ["gss"],
  hostnogssenc: ["plain", "tls"],
};

/**
 * Expands a rule to one login class for each transport, database, user and address. Unix socket and replication
 * connections are left out.
 */
function expand(rule: LoginRule, possible: readonly string[]): ExpandedRule[] {
  const transports = Object.hasOwn(TRANSPORTS, rule.type) ? (TRANSPORTS[rule.type] ?? []) : [];
  const addresses = rule.address === "all" ? ["4:", "6:"] : [networkToBits(rule.address) ?? rule.address.toLowerCase()];
  const logins: ExpandedRule[] = [];
  for (const transport of transports.filter((each) => possible.includes(each)))
    for (const database of rule.databases.filter((each) => each !== "replication"))
      for (const user of rule.users)
        for (const address of addresses) logins.push({ transport, database, user, address, rule });
  return logins;
}

/**
 * Converts a network to its IP version and the bits of its prefix: `10.0.0.0/8` becomes `4:00001010`. Returns null if
 * the text is not a network.
 */
function networkToBits(network: string): string | null {
  const [, address, prefix] = /^([\da-f.:]+)\/(\d{1,3})$/i.exec(network) ?? [];
  if (address === undefined) return null;
  const binary = (groups: string) =>
    groups
      .split(":")
      .filter(Boolean)
      .flatMap((group) =>
        group.includes(".")
          ? group.split(".").map((byte) => Number(byte).toString(2).padStart(8, "0"))
          : Number.parseInt(group, 16).toString(2).padStart(16, "0"),
      )
      .join("");
  const [head = "", tail = ""] = address.split("::").map(binary);
  const bits = address.includes(":") ? `6:${head.padEnd(128 - tail.length, "0")}${tail}` : `4:${head}`;
  return bits.slice(0, 2 + Number(prefix));
}
