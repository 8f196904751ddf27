/** What is still missing before every host can be a replica of every other. */
import { isIPv6 } from "node:net";
import { join } from "node:path";
import { isInner, networkOf } from "../address.ts";
import type { EngineCheck } from "../../engine/engine.ts";
import type { Task } from "../changes.ts";
import type { Table } from "../config-text.ts";
import type { FoundServer } from "../server.ts";

/** `table`: the server's section of the configuration; `checks`: what the agent's own checks found. */
export function replicationTasks(found: FoundServer, table: Table, checks: readonly EngineCheck[]): Task[] {
  const { facts } = found;
  const address = String(table["host"]);
  // The checks say why the server refuses the login.
  if (facts.trouble !== null) return reach(found, address);
  // Once the coordinator knows the other members, the checks test each of them by its address.
  const areOthersKnown = checks.some(({ name }) => name.endsWith("may stream from here"));
  const rules = areOthersKnown ? [] : rule(found, address);
  return [...reach(found, address), ...role(found), ...password(found, table), ...rules];
}

function reach({ server, facts }: FoundServer, address: string): Task[] {
  if (isInner(address) || !/^\s*(localhost|127\.0\.0\.1|::1|)\s*$/.test(facts.listenAddresses)) return [];
  const file = facts.configFile ?? join(server.dataDirectory, "postgresql.conf");
  const why = `The other hosts cannot reach the server: it listens to this host alone. In ${file}, before its next restart`;
  return [{ why, lines: [`listen_addresses = '*'`] }];
}

function role({ facts }: FoundServer): Task[] {
  if (facts.role === "down" || facts.replicationUser !== null) return [];
  const why =
    "No role for replication exists. Create one on the primary, with your own password, then run `rex agent setup` again";
  return [{ why, lines: ["CREATE ROLE replicator LOGIN REPLICATION PASSWORD '...';"] }];
}

/** A primary has no such password yet, and needs it when another host takes over. */
function password({ facts }: FoundServer, table: Table): Task[] {
  const user = table["replication_user"];
  if (!facts.rules?.askPassword || user === undefined || table["password_file"] !== undefined) return [];
  const file = join(facts.account.home ?? "/", ".pgpass");
  const why = `When another host is the primary, this server logs in there as ${user}. Put the password into ${file}, for ${facts.account.name} alone (mode 600); then type this again`;
  return [{ why, lines: [`*:*:*:${user}:PASSWORD`] }];
}

function rule({ server, facts }: FoundServer, address: string): Task[] {
  const user = facts.replicationUser?.name;
  const isFor = (name: string): boolean => name === "all" || name === user || name.startsWith("+");
  if (isInner(address) || facts.rules === null || facts.rules.roles.some(isFor)) return [];
  const network = networkOf(address);
  const line = `host replication ${user ?? "replicator"} ${network ?? `ADDRESS/${isIPv6(address) ? 128 : 32}`} scram-sha-256`;
  const reload = `kill -HUP $(head -1 ${join(server.dataDirectory, "postmaster.pid")})`;
  const each = network === null ? " once for each other host, with that host's address" : "";
  const why = `No rule lets replicas of other hosts in. Add the first line to ${facts.rules.file}${each}, then type the second`;
  return [{ why, lines: [line, reload] }];
}
