/** Finds the server's current logins that new `pg_hba.conf` rules would reject. Spec: APPLY-4 */
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import { type ConfigTask, listHbaRules } from "../../config/configurer.ts";
import { Refusal } from "../../refusal.ts";
import { type HbaClient, type HbaRule, findHbaRule } from "../check/hba.ts";
import type { ServerConnection } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { CONFIG_QUERY_TIMEOUT_MS } from "./values.ts";

export interface HbaLogin extends HbaClient {
  who: "agent" | "member" | "client";
  /** The roles that the user is a member of, including itself. */
  roles: string[];
  hasScram: boolean;
}

const RULES_SQL = `SELECT line_number::text AS location, type, database AS databases, user_name AS users, address, netmask,
  auth_method AS method, coalesce(options, '{}') AS options, error FROM pg_hba_file_rules`;

/** Lists the logins of the open sessions. A physical WAL sender has no database. */
const SESSIONS_SQL = `SELECT DISTINCT usename::text AS "user", datname::text AS database, host(client_addr) AS address, coalesce(ssl, false) AS "hasTls"
  FROM pg_stat_activity LEFT JOIN pg_stat_ssl USING (pid)
  WHERE backend_type IN ('client backend', 'walsender') AND usename IS NOT NULL`;

/**
 * Lists the roles that each login role is a member of. It avoids `pg_has_role`, which counts a superuser as a member of
 * every role, unlike `pg_hba.conf`.
 */
const ROLES_SQL = `WITH RECURSIVE belongs (member, role) AS (
    SELECT oid, oid FROM pg_authid WHERE rolcanlogin
    UNION SELECT b.member, m.roleid FROM belongs b JOIN pg_auth_members m ON m.member = b.role)
  SELECT a.rolname::text AS name, coalesce(a.rolpassword LIKE 'SCRAM-%', false) AS "hasScram", json_agg(r.rolname) AS roles
  FROM belongs JOIN pg_authid a ON a.oid = member JOIN pg_authid r ON r.oid = role GROUP BY 1, 2`;

const OTHERS_SQL = `SELECT current_setting('ssl')::bool AS "hasTls", (SELECT sender_host FROM pg_stat_wal_receiver) AS upstream`;

/** Reads the rules from the file as it is on disk. A line that the server cannot parse has no type. */
export async function queryHbaRules(connection: ServerConnection): Promise<HbaRule[]> {
  return (await connection.queryWithin(RULES_SQL, CONFIG_QUERY_TIMEOUT_MS)) as unknown as HbaRule[];
}

/**
 * Lists the agent's login, those that other members use or will need after a switch, and with `all` also those of
 * connected clients.
 */
export async function queryLogins(
  connection: ServerConnection,
  options: PostgresOptions,
  which: "all" | "members",
): Promise<HbaLogin[]> {
  const query = (sql: string) => connection.queryWithin(sql, CONFIG_QUERY_TIMEOUT_MS);
  const sessions = (await query(SESSIONS_SQL)) as unknown as HbaClient[];
  const roles = new Map(
    (await query(ROLES_SQL)).map((row) => [row["name"], row as Pick<HbaLogin, "roles" | "hasScram">]),
  );
  const [others = {}] = await query(OTHERS_SQL);
  const { user, database, replicationUser, listenHost } = options;
  const peers = [
    ...sessions.filter((each) => each.database === null && each.user === replicationUser),
    ...[listenHost, String(others["upstream"])]
      .filter((address) => isIP(address) !== 0)
      .map((address) => ({ address, hasTls: others["hasTls"] === true })),
  ];
  const toLogin = (who: HbaLogin["who"], caller: HbaClient): HbaLogin => {
    const role = roles.get(caller.user);
    return { ...caller, who, roles: role?.roles ?? [], hasScram: role?.hasScram ?? false };
  };
  return [
    toLogin("agent", { address: null, hasTls: false, user, database }),
    ...peers.flatMap((peer) =>
      [null, database].map((each) => toLogin("member", { ...peer, user: replicationUser, database: each })),
    ),
    ...(which === "all" ? sessions.map((session) => toLogin("client", session)) : []),
  ];
}

/**
 * Throws the Refusal `invalid-rule` if the new rules have an error, or `locks-out` if they may reject one of the
 * `logins` that the old rules admit.
 */
export function assertNoLockout(
  logins: readonly HbaLogin[],
  rules: Record<"before" | "after", HbaRule[]>,
  task: Pick<ConfigTask, "content">,
): void {
  const bad = rules.after.find(({ type, error }) => error !== null && !type);
  if (bad) throw new Refusal("invalid-rule", `line ${bad.location} of the new pg_hba.conf is wrong: ${bad.error}`);
  // With SSL off, the server loads a `hostssl` line but never uses it.
  const unusedSslRule =
    listHbaRules(task.content).some((line) => /^\s*hostssl\s/.test(line)) &&
    rules.after.find(({ error }) => error?.includes("SSL"));
  if (unusedSslRule && !("ssl" in task.content.settings))
    throw new Refusal("invalid-rule", `${unusedSslRule.error}: turn on ssl first`);
  for (const login of logins) {
    const [before = [], after = []] = [rules.before, rules.after].map((each) => listCandidateRules(each, login));
    const from = before.findIndex((rule, index) => formatRule(rule) !== formatRule(after[index] ?? null));
    const admitting = before.slice(from).filter((rule): rule is HbaRule => rule !== null && rule.method !== "reject");
    if (from === -1 || admitting.length === 0) continue;
    const worse = after.slice(from).find((rule) => !admitting.some((oldRule) => admitsAsWell(rule, oldRule, login)));
    if (worse === undefined) continue;
    const instead = worse === null ? "no rule would let it in" : `it would meet \`${formatRule(worse)}\``;
    const remedy =
      login.who === "client" ? "keep a rule for it, or end its sessions first" : "put its present rule first";
    throw new Refusal(
      "locks-out",
      `${describeLogin(login)} logs in by \`${formatRule(admitting[0] ?? null)}\`, and ${instead}: ${remedy}`,
    );
  }
}

/**
 * Lists the rules that may match the login, up to the first that certainly does. Null stands for the end of the file. A
 * rule with a host name or a pattern counts as one that may match. Spec: APPLY-4
 */
function listCandidateRules(rules: readonly HbaRule[], login: HbaLogin): (HbaRule | null)[] {
  const found: (HbaRule | null)[] = [];
  for (const rule of rules.filter(({ type }) => type)) {
    const fits = expandRule(rule, login).map((each) => findHbaRule([each], login));
    if (fits.some((fit) => fit !== null && fit !== "unsure")) return [...found, rule];
    if (fits.includes("unsure")) found.push(rule);
  }
  return [...found, null];
}

/**
 * Expands role memberships, `samehost` and `samenet` into plain rules. Host names and patterns are left as they are.
 */
function expandRule(rule: HbaRule, { roles, user, database }: HbaLogin): HbaRule[] {
  const users = rule.users.flatMap((word) =>
    word.startsWith("+") ? (roles.includes(word.slice(1)) ? user : []) : word,
  );
  const databases = rule.databases.flatMap((word) =>
    /^same(?:role|group)$/.test(word) ? roles.filter((role) => role === database) : word,
  );
  const plain = { ...rule, users, databases, error: null };
  if (rule.address !== "samenet" && rule.address !== "samehost") return [plain];
  return Object.values(networkInterfaces())
    .flatMap((each) => each ?? [])
    .map(({ address, netmask, family }) => {
      const hostMask = family === "IPv4" ? "255.255.255.255" : Array.from({ length: 8 }, () => "ffff").join(":");
      return Object.assign({}, plain, { address, netmask: rule.address === "samenet" ? netmask : hostMask });
    });
}

/** Whether `rule` admits every client that `oldRule` did. A client that needed no password may not have one. */
function admitsAsWell(rule: HbaRule | null, oldRule: HbaRule, { hasScram }: HbaLogin): boolean {
  if (rule === null || !rule.options.every((option) => oldRule.options.includes(option))) return false;
  if (rule.method === oldRule.method || rule.method === "trust") return true;
  const takesPassword = ({ method }: HbaRule) => /^(?:md5|password|scram-sha-256)$/.test(method);
  return takesPassword(rule) && takesPassword(oldRule) && (hasScram || rule.method !== "scram-sha-256");
}

/** Formats a rule, with the secrets in its options masked. */
function formatRule(rule: HbaRule | null): string {
  if (rule === null) return "";
  const { type, databases, users, address, netmask, method, options } = rule;
  const more = options.map((option) => option.replace(/((?:passwd|secrets?)=).*/, "$1***"));
  return [type, databases.join(), users.join(), address, netmask, method, ...more].filter(Boolean).join(" ");
}

function describeLogin({ who, user, database, address }: HbaLogin): string {
  if (who === "agent") return `the agent (${user} in database ${database}, by the Unix socket)`;
  const what = database === null ? "replication" : `database ${database}`;
  return `a ${who} (${user} for ${what}, from ${address ?? "the Unix socket"})`;
}
