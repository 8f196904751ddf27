/**
 * Checks that `pg_hba.conf` admits the agent's next login and the other members' replication connections. An open
 * connection proves neither, because the rules apply only to new connections.
 */
import { lookup } from "node:dns/promises";
import { isMemberStream } from "#shared/domain/host-replacement.ts";
import { withTimeout } from "../../../os/deadline.ts";
import { withSubject, failing, type Requirement, type CheckFinding, warning, passing } from "../../requirements.ts";
import { findPassword } from "../files/password-file.ts";
import type { PostgresOptions } from "../options.ts";
import type { CheckedServer } from "./facts.ts";
import { type HbaRule, listAgentAccounts, suggestAgentRule, findHbaRule } from "./hba.ts";
import { formatHbaLine, RELOAD_SQL } from "./remedies.ts";

const DNS_TIMEOUT_MS = 2_000;
const PASSWORD_METHODS = new Set(["scram-sha-256", "md5", "password"]);

export const LOGIN_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "hba-valid",
    line: "pg_hba.conf",
    must: "`pg_hba.conf` has no error",
    evaluate: ({ rules }) =>
      (rules ?? []).flatMap(({ location, error }) => {
        const found = `${location}: ${error}: the server refuses the whole file, and does not start with it`;
        return error === null ? [] : failing(found, `correct that line; ${RELOAD_SQL}`);
      }),
  },
  {
    code: "agent-login",
    line: "the agent's next login",
    must: "`pg_hba.conf` lets the agent in after the next reload",
    sameAs: ["login-refused"],
    async evaluate({ rules, settings, options }) {
      if (rules === null) return [];
      const { user, database, passwordFile, socketDirectory: host, port } = options;
      const rule = findHbaRule(rules, { address: null, hasTls: false, user, database });
      if (rule === "unsure") return passing("it rests on a rule for a group of roles or databases");
      const remedy = await suggestAgentRule(options, settings["hba_file"] ?? "pg_hba.conf", settings["ident_file"]);
      if (!rule)
        return failing(`no rule of pg_hba.conf lets ${user} in over the Unix socket`, `${remedy}; ${RELOAD_SQL}`);
      const { method, location } = rule;
      if (method === "trust") return passing(`${location} trusts it`);
      if (method === "reject")
        return failing(`${location} rejects ${user} over the Unix socket`, `${remedy}; ${RELOAD_SQL}`);
      if (method === "peer") return checkPeerRule(rule, options);
      if (!PASSWORD_METHODS.has(method))
        return warning(`${location} wants ${method}, which the agent does not speak`, remedy);
      if (hasPassword(options)) return passing(`${location} wants a password, and ${passwordFile} has it`);
      const line = `this line in server.password_file: ${host}:${port}:${database}:${user}:PASSWORD`;
      return failing(
        `${location} wants a password (${method}), and there is none for ${user}`,
        `${remedy}; or ${line}`,
      );
    },
  },
  {
    code: "streaming-to",
    line: "* may stream from here",
    must: "`pg_hba.conf` lets each other member and its agent connect for replication",
    sameAs: ["streaming-from"],
    evaluate(server) {
      const checkMember = async (name: string, host: string) =>
        withSubject(name, await checkReplicationRule(server, name, host));
      const others = server.rules === null ? [] : server.others;
      return Promise.all(others.flatMap((other) => (other.server ? [checkMember(other.name, other.server.host)] : [])));
    },
  },
];

function hasPassword({ passwordFile, socketDirectory: host, port, database, user }: PostgresOptions): boolean {
  try {
    return passwordFile !== null && findPassword(passwordFile, { host, port, database, user }) !== undefined;
  } catch {
    return false;
  }
}

/** Checks that a `peer` rule admits the agent. An agent that runs as root can also connect as the server's account. */
async function checkPeerRule(rule: HbaRule, options: PostgresOptions): Promise<CheckFinding> {
  const [{ location }, { user }] = [rule, options];
  const map = rule.options.find((option) => option.startsWith("map="));
  if (map !== undefined) return passing(`${location}: peer, by pg_ident.conf (${map})`);
  const accounts = await listAgentAccounts(options);
  if (accounts.includes(user)) return passing(`${location}: peer, as account ${user}`);
  return failing(
    `${location} wants an account called ${user}, and the agent comes as ${accounts.join(" or ")}`,
    `add "interrex ${accounts.at(-1)} ${user}" to pg_ident.conf, and map=interrex to that rule; ${RELOAD_SQL}`,
  );
}

async function checkReplicationRule(server: CheckedServer, member: string, host: string): Promise<CheckFinding> {
  const { rules, settings, streams, replicationUser: user } = server;
  // A host may have several addresses, so prefer the one that the member streams from now. A host that has replaced the
  // member's old host adds a tag to the stream's name. That name sorts last, and so is preferred.
  const name = Object.keys(streams)
    .toSorted()
    .findLast((each) => isMemberStream(each, member));
  const address =
    streams[name ?? member] ?? (await withTimeout(lookup(host), DNS_TIMEOUT_MS, host).catch(() => null))?.address;
  if (!address) return warning(`not known: ${host} leads to no address on this host`, "check the name service");
  // A replica tries TLS first and then a plain connection, which is libpq's default (`sslmode=prefer`).
  const attempts = settings["ssl"] === "on" ? [true, false] : [false];
  const found = attempts.map((hasTls) => findHbaRule(rules ?? [], { address, hasTls, user, database: null }));
  if (found.includes("unsure")) return passing(`a rule with a name or a group decides for ${address}`);
  const rule = found.find((each) => each !== null && each !== "unsure" && each.method !== "reject");
  if (rule && rule !== "unsure") return passing(`${rule.location}: ${rule.method}, from ${address}`);
  const remedy = `add to ${settings["hba_file"]}: ${formatHbaLine("replication", user, address)}; ${RELOAD_SQL}`;
  return failing(`no rule lets ${user} in from ${address}`, remedy);
}
