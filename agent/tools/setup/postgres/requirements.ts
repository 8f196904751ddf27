/**
 * The requirements that setup checks itself when the agent's check cannot: while the server is down, or no other member
 * is known.
 */
import { isIPv6 } from "node:net";
import { join } from "node:path";
import { findSettingValue, readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { buildRestartTask } from "../changes.ts";
import type { ConfigTable } from "../config-text.ts";
import type { FoundServer } from "../server.ts";
import type { RequirementInfo, EngineCheck } from "../../../engine/requirements.ts";
import { LOCAL_ONLY_ADDRESSES } from "./arrange.ts";
import { isLoopbackAddress, findNetwork } from "../../../os/networks.ts";
import type { Task } from "../tasks.ts";

/**
 * `judge` returns a task for the operator if the requirement is not met. `table` is the `[server]` section of the
 * agent's configuration.
 */
export const AT_SETUP: (RequirementInfo & { judge(found: FoundServer, table: ConfigTable): Task | null })[] = [
  {
    code: "server-reachable",
    must: "`listen_addresses` lets other hosts connect",
    judge({ server, facts }, { host }) {
      if (isLoopbackAddress(String(host)) || !LOCAL_ONLY_ADDRESSES.test(facts.listenAddresses)) return null;
      const file = facts.configFile ?? join(server.dataDirectory, "postgresql.conf");
      const written = findSettingValue(readSettingsFiles(file), "listen_addresses") ?? "";
      if (!LOCAL_ONLY_ADDRESSES.test(written))
        return buildRestartTask(server.starter.kind === "nobody" ? null : server.starter.unit);
      const why = `The other hosts cannot reach the server: it listens to this host alone. In ${file}, before its next restart`;
      return { why, lines: [`listen_addresses = 'localhost,${String(host)}'`] };
    },
  },
  {
    code: "replication-role",
    must: "there is a role for replication",
    judge({ facts }, { replication_user: user }) {
      if (facts.role === "down" || facts.queryError !== null || (user ?? facts.replicationUser) !== null) return null;
      const why =
        "No role for replication exists. Create one on the primary, with your own password, then run `rex agent setup` again";
      return { why, lines: ["CREATE ROLE replicator LOGIN REPLICATION PASSWORD '...';"] };
    },
  },
  {
    code: "replication-password",
    must: "the server has the password of that role, which a primary needs when another host takes over",
    judge({ facts }, { replication_user: user, password_file }) {
      if (!facts.rules?.askPassword || user === undefined || password_file !== undefined) return null;
      const file = join(facts.account.home ?? "/", ".pgpass");
      const why = `When another host is the primary, this server logs in there as ${user}. Put the password into ${file}, for ${facts.account.name} alone (mode 600); then run this command again`;
      return { why, lines: [`*:*:*:${user}:PASSWORD`] };
    },
  },
  {
    code: "streaming-to",
    must: "`pg_hba.conf` has a rule for replicas on other hosts",
    judge({ server, facts }, { host }) {
      const [address, user] = [String(host), facts.replicationUser?.name];
      const isFor = (name: string): boolean => name === "all" || name === user || name.startsWith("+");
      if (isLoopbackAddress(address) || facts.rules === null || facts.rules.roles.some(isFor)) return null;
      const network = findNetwork(address);
      const line = `host replication ${user ?? "replicator"} ${network ?? `ADDRESS/${isIPv6(address) ? 128 : 32}`} scram-sha-256`;
      const reload = `kill -HUP $(head -1 ${join(server.dataDirectory, "postmaster.pid")})`;
      const each = network === null ? " once for each other host, with that host's address" : "";
      const why = `No rule lets replicas of other hosts in. Add the first line to ${facts.rules.file}${each}, then run the second`;
      return { why, lines: [line, reload] };
    },
  },
];

/**
 * Returns a task for each requirement in `AT_SETUP` that is not met. Requirements that the agent's own `checks` have
 * covered are skipped.
 */
export function replicationTasks(found: FoundServer, table: ConfigTable, checks: readonly EngineCheck[]): Task[] {
  return AT_SETUP.filter((row) => !checks.some(({ code }) => code === row.code)).flatMap(
    (row) => row.judge(found, table) ?? [],
  );
}
