/** The rules of `pg_hba.conf`, and which logins one list of them admits and another does not. */

/** A row of `pg_hba_file_rules`. */
export interface LoginRule {
  type: string;
  databases: string[];
  users: string[];
  /** `10.0.0.0/8`, a host's name or a keyword; empty for the Unix socket. */
  address: string;
  method: string;
  options: string[];
}

/** `admitting` lets a login in. The other list has `instead` for it, or no rule. */
export interface TurnedAway {
  admitting: LoginRule;
  instead: LoginRule | null;
}

/**
 * Any login of a kind. A role's members, a pattern and a host's name are not known here, so these stand only for themselves, and
 * `all` for whatever no rule names. `address` is a name, or the family and the bits of a network.
 */
interface Login {
  transport: string;
  database: string;
  user: string;
  address: string;
}

type Expanded = Login & { rule: LoginRule };

/** Limits the work for two long lists that have little in common. */
const MAX_OVERLAPS = 2_000;

/** As a line of the file. */
export function ruleText({ type, databases, users, address, method, options }: LoginRule): string {
  return [type, databases.join(), users.join(), address, method, ...options].filter(Boolean).join(" ");
}

/** The rules by which `before` admits logins over the network that `after` rejects, or admits only with other credentials. */
export function turnedAway(before: readonly LoginRule[], after: readonly LoginRule[], hasTls: boolean): TurnedAway[] {
  const hasGss = before.some(({ type }) => type === "hostgssenc");
  const transports = ["plain", ...(hasTls ? ["tls"] : []), ...(hasGss ? ["gss"] : [])];
  const [old = [], next = []] = [before, after].map((rules) => rules.flatMap((rule) => expand(rule, transports)));
  const found = new Map<string, TurnedAway>();
  for (const login of [...old, ...overlaps(old, next)]) {
    const admitting = old.find((each) => covers(each, login))?.rule;
    if (!admitting || admitting.method === "reject") continue;
    const instead = next.find((each) => covers(each, login))?.rule ?? null;
    if (instead && admitsAsWell(instead, admitting)) continue;
    found.set(JSON.stringify([admitting, instead]), { admitting, instead });
  }
  return [...found.values()];
}

/** A rule that comes first in `next` may take a part of what a later one admits. */
function overlaps(old: readonly Expanded[], next: readonly Expanded[]): Login[] {
  const logins: Login[] = [];
  for (const other of next) {
    for (const one of old) {
      if (one.transport !== other.transport || admitsAsWell(other.rule, one.rule)) continue;
      const database = narrower(one.database, other.database, coversName);
      const user = database && narrower(one.user, other.user, coversName);
      const address = user && narrower(one.address, other.address, coversAddress);
      if (address && logins.push({ transport: one.transport, database, user, address }) === MAX_OVERLAPS) return logins;
    }
  }
  return logins;
}

function narrower(a: string, b: string, contains: (wide: string, narrow: string) => boolean): string | null {
  if (contains(a, b)) return b;
  return contains(b, a) ? a : null;
}

function covers(wide: Login, narrow: Login): boolean {
  return (
    wide.transport === narrow.transport &&
    coversName(wide.user, narrow.user) &&
    (coversName(wide.database, narrow.database) || (wide.database === "sameuser" && isOwnDatabase(narrow))) &&
    coversAddress(wide.address, narrow.address)
  );
}

function isOwnDatabase({ database, user }: Login): boolean {
  return database === user && user !== "all";
}

function coversName(wide: string, narrow: string): boolean {
  return wide === "all" || wide === narrow;
}

function coversAddress(wide: string, narrow: string): boolean {
  if (!/^[46]:/.test(narrow)) return wide === narrow || wide === "4:";
  return /^[46]:/.test(wide) && narrow.startsWith(wide);
}

/** `md5` and `password` accept a password however it is stored. */
function admitsAsWell(rule: LoginRule, former: LoginRule): boolean {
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

/** Without the Unix socket and replication streams. */
function expand(rule: LoginRule, possible: readonly string[]): Expanded[] {
  const transports = Object.hasOwn(TRANSPORTS, rule.type) ? (TRANSPORTS[rule.type] ?? []) : [];
  const addresses = rule.address === "all" ? ["4:", "6:"] : [bitsOf(rule.address) ?? rule.address.toLowerCase()];
  const logins: Expanded[] = [];
  for (const transport of transports.filter((each) => possible.includes(each)))
    for (const database of rule.databases.filter((each) => each !== "replication"))
      for (const user of rule.users)
        for (const address of addresses) logins.push({ transport, database, user, address, rule });
  return logins;
}

/** Null for what is no network. */
function bitsOf(network: string): string | null {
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
