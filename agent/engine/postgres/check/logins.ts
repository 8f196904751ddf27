/**
 * Whether the agent can log in the next time, and whether the other members can stream from here. An open connection
 * proves neither, because rules apply to new ones only.
 */
import { lookup } from "node:dns/promises";
import type { EngineCheck, OtherMember } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import { within } from "../../../os/deadline.ts";
import type { PostgresOptions } from "../options.ts";
import { findPassword } from "../files/password-file.ts";
import type { ServerFacts } from "./facts.ts";
import { ruleFor, type Caller, type HbaRule, ownAccounts, ownRule } from "./hba.ts";

const LOOK_UP_MS = 2_000;
const RELOAD = "SELECT pg_reload_conf();";
const WITH_PASSWORD = new Set(["scram-sha-256", "md5", "password"]);

export async function loginChecks(
  facts: ServerFacts,
  options: PostgresOptions,
  others: readonly OtherMember[],
): Promise<EngineCheck[]> {
  const { rules } = facts;
  if (rules === null) return [];
  const broken = rules.filter(({ error }) => error !== null).map((rule) => brokenRule(rule));
  return [...broken, await checkOwn(facts, rules, options), ...(await checkStreams(facts, options, others))];
}

function brokenRule({ location, error }: HbaRule): EngineCheck {
  const found = `${location}: ${error}: the server refuses the whole file, and does not start with it`;
  return failing("pg_hba.conf", found, `correct that line; ${RELOAD}`);
}

async function checkOwn(facts: ServerFacts, rules: HbaRule[], options: PostgresOptions): Promise<EngineCheck> {
  const name = "the agent's next login";
  const { user, database, passwordFile, socketDirectory: host, port } = options;
  const rule = ruleFor(rules, { address: null, hasTls: false, user, database });
  if (rule === "unsure") return well(name, "it rests on a rule for a group of roles or databases");
  const remedy = await ownRule(options, facts.settings["hba_file"] ?? "pg_hba.conf", facts.settings["ident_file"]);
  if (rule === null)
    return failing(name, `no rule of pg_hba.conf lets ${user} in over the Unix socket`, `${remedy}; ${RELOAD}`);
  const { method, location } = rule;
  if (method === "trust") return well(name, `${location} trusts it`);
  if (method === "reject")
    return failing(name, `${location} rejects ${user} over the Unix socket`, `${remedy}; ${RELOAD}`);
  if (method === "peer") return checkPeer(name, rule, options);
  if (!WITH_PASSWORD.has(method))
    return warning(name, `${location} wants ${method}, which the agent does not speak`, remedy);
  if (passwordFile !== null && hasPassword(passwordFile, { host, port, database, user })) {
    return well(name, `${location} wants a password, and ${passwordFile} has it`);
  }
  const missing = `${location} wants a password (${method}), and there is none for ${user}`;
  return failing(
    name,
    missing,
    `${remedy}; or this line in server.password_file: ${host}:${port}:${database}:${user}:PASSWORD`,
  );
}

function hasPassword(path: string, query: Parameters<typeof findPassword>[1]): boolean {
  try {
    return findPassword(path, query) !== undefined;
  } catch {
    return false;
  }
}

/** An agent that runs as root connects as the server's account. */
async function checkPeer(
  name: string,
  { location, options: words }: HbaRule,
  options: PostgresOptions,
): Promise<EngineCheck> {
  const { user } = options;
  const map = words.find((word) => word.startsWith("map="));
  if (map !== undefined) return well(name, `${location}: peer, by pg_ident.conf (${map})`);
  const accounts = await ownAccounts(options);
  if (accounts.includes(user)) return well(name, `${location}: peer, as account ${user}`);
  return failing(
    name,
    `${location} wants an account called ${user}, and the agent comes as ${accounts.join(" or ")}`,
    `add "interrex ${accounts.at(-1)} ${user}" to pg_ident.conf, and map=interrex to that rule; ${RELOAD}`,
  );
}

/** This covers the others' agents, too: they ask over the same kind of connection as their servers stream. */
async function checkStreams(
  facts: ServerFacts,
  options: PostgresOptions,
  others: readonly OtherMember[],
): Promise<EngineCheck[]> {
  const known = others.flatMap(({ name, server }) => (server ? [{ name, host: server.host }] : []));
  return Promise.all(known.map((other) => checkStream(facts, options, other)));
}

async function checkStream(
  { rules, settings, streams }: ServerFacts,
  { replicationUser: user }: PostgresOptions,
  other: { name: string; host: string },
): Promise<EngineCheck> {
  const name = `${other.name} may stream from here`;
  // The address from which it streams now, because a host may have several.
  const address = streams[other.name] ?? (await addressOf(other.host));
  if (address === null)
    return warning(name, `not known: ${other.host} leads to no address on this host`, "check the name service");
  // A replica tries with TLS first, then without, as libpq does by default.
  const callers: Caller[] = (settings["ssl"] === "on" ? [true, false] : [false]).map((hasTls) => {
    return { address, hasTls, user, database: null };
  });
  const found = callers.map((caller) => ruleFor(rules ?? [], caller));
  if (found.includes("unsure")) return well(name, `a rule with a name or a group decides for ${address}`);
  const rule = found.find((each) => each !== null && each !== "unsure" && each.method !== "reject");
  if (rule && rule !== "unsure") return well(name, `${rule.location}: ${rule.method}, from ${address}`);
  const line = `host replication ${user} ${address}/${address.includes(":") ? 128 : 32} scram-sha-256`;
  return failing(name, `no rule lets ${user} in from ${address}`, `add to ${settings["hba_file"]}: ${line}; ${RELOAD}`);
}

async function addressOf(host: string): Promise<string | null> {
  try {
    return (await within(lookup(host), LOOK_UP_MS, host)).address;
  } catch {
    return null;
  }
}
