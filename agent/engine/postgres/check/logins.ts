/**
 * Checks that `pg_hba.conf` admits the agent's next login and the other members' replication connections. An open
 * connection proves neither, because the rules apply only to new connections.
 */
import { lookup } from "node:dns/promises";
import { isStreamOf } from "#shared/domain/successor.ts";
import { within } from "../../../os/deadline.ts";
import { about, failing, type Requirement, type Verdict, warning, well } from "../../requirements.ts";
import { findPassword } from "../files/password-file.ts";
import type { PostgresOptions } from "../options.ts";
import type { Server } from "./facts.ts";
import { type HbaRule, ownAccounts, ownRule, ruleFor } from "./hba.ts";
import { hbaLine, RELOAD } from "./remedies.ts";

const LOOK_UP_MS = 2_000;
const WITH_PASSWORD = new Set(["scram-sha-256", "md5", "password"]);

export const LOGINS: Requirement<Server>[] = [
  {
    code: "hba-valid",
    line: "pg_hba.conf",
    must: "`pg_hba.conf` has no error",
    judge: ({ rules }) =>
      (rules ?? []).flatMap(({ location, error }) => {
        const found = `${location}: ${error}: the server refuses the whole file, and does not start with it`;
        return error === null ? [] : failing(found, `correct that line; ${RELOAD}`);
      }),
  },
  {
    code: "agent-login",
    line: "the agent's next login",
    must: "`pg_hba.conf` lets the agent in after the next reload",
    async judge({ rules, settings, options }) {
      if (rules === null) return [];
      const { user, database, passwordFile, socketDirectory: host, port } = options;
      const rule = ruleFor(rules, { address: null, hasTls: false, user, database });
      if (rule === "unsure") return well("it rests on a rule for a group of roles or databases");
      const remedy = await ownRule(options, settings["hba_file"] ?? "pg_hba.conf", settings["ident_file"]);
      if (!rule) return failing(`no rule of pg_hba.conf lets ${user} in over the Unix socket`, `${remedy}; ${RELOAD}`);
      const { method, location } = rule;
      if (method === "trust") return well(`${location} trusts it`);
      if (method === "reject")
        return failing(`${location} rejects ${user} over the Unix socket`, `${remedy}; ${RELOAD}`);
      if (method === "peer") return judgePeer(rule, options);
      if (!WITH_PASSWORD.has(method))
        return warning(`${location} wants ${method}, which the agent does not speak`, remedy);
      if (hasPassword(options)) return well(`${location} wants a password, and ${passwordFile} has it`);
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
    judge(server) {
      const judged = async (name: string, host: string) => about(name, await judgeStream(server, name, host));
      const others = server.rules === null ? [] : server.others;
      return Promise.all(others.flatMap((other) => (other.server ? [judged(other.name, other.server.host)] : [])));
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

/** An agent that runs as root connects as the server's account. */
async function judgePeer(rule: HbaRule, options: PostgresOptions): Promise<Verdict> {
  const [{ location }, { user }] = [rule, options];
  const map = rule.options.find((option) => option.startsWith("map="));
  if (map !== undefined) return well(`${location}: peer, by pg_ident.conf (${map})`);
  const accounts = await ownAccounts(options);
  if (accounts.includes(user)) return well(`${location}: peer, as account ${user}`);
  return failing(
    `${location} wants an account called ${user}, and the agent comes as ${accounts.join(" or ")}`,
    `add "interrex ${accounts.at(-1)} ${user}" to pg_ident.conf, and map=interrex to that rule; ${RELOAD}`,
  );
}

async function judgeStream(server: Server, member: string, host: string): Promise<Verdict> {
  const { rules, settings, streams, replicationUser: user } = server;
  // A host may have several addresses, so prefer the one that the member streams from now. If a stream name with a tag
  // exists, it sorts last and belongs to the member's current host.
  const name = Object.keys(streams)
    .toSorted()
    .findLast((each) => isStreamOf(each, member));
  const address = streams[name ?? member] ?? (await within(lookup(host), LOOK_UP_MS, host).catch(() => null))?.address;
  if (!address) return warning(`not known: ${host} leads to no address on this host`, "check the name service");
  // A replica tries TLS first and then a plain connection, which is libpq's default (`sslmode=prefer`).
  const attempts = settings["ssl"] === "on" ? [true, false] : [false];
  const found = attempts.map((hasTls) => ruleFor(rules ?? [], { address, hasTls, user, database: null }));
  if (found.includes("unsure")) return well(`a rule with a name or a group decides for ${address}`);
  const rule = found.find((each) => each !== null && each !== "unsure" && each.method !== "reject");
  if (rule && rule !== "unsure") return well(`${rule.location}: ${rule.method}, from ${address}`);
  const remedy = `add to ${settings["hba_file"]}: ${hbaLine("replication", user, address)}; ${RELOAD}`;
  return failing(`no rule lets ${user} in from ${address}`, remedy);
}
