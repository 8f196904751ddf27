/** Why a MariaDB server cannot be taken over as it is, with the lines that change that. */
import { passwordOf } from "../../binlog/connection/option-file.ts";
import { hasValue, isEnabled, type Row } from "../../binlog/connection/connection.ts";
import type { EngineCheck } from "../../engine.ts";
import { linesOfReplica } from "../../binlog/replication/tls-clause.ts";
import { isInner } from "../../../setup/address.ts";
import { SetupError, taskLines, type Task } from "../../../setup/changes.ts";
import { passwordsFile, type Host } from "../../../setup/host.ts";
import type { FoundServer, ServerFacts } from "../../../setup/server.ts";
import { isEmptyDirectory } from "../../../setup/unit-files.ts";
import { optionDirectory } from "./find.ts";

/** What a running server can be told, as a statement says it. */
export const LIVE: Readonly<Record<string, string>> = {
  binlog_format: "'ROW'",
  gtid_strict_mode: "1",
  sync_binlog: "1",
  innodb_flush_log_at_trx_commit: "1",
};

/** What only a restart changes, as an option file says it. */
const AFTER_RESTART: Readonly<Record<string, string>> = { log_bin: "binlog", log_slave_updates: "1" };

/** The most that the server takes. */
export const MANY_ERRORS = 4_294_967_295;

/** `facts`: the server's settings; `slave`: what it says of itself as a replica. */
export function unfitness(facts: Row, slave: Row | undefined): Task[] {
  if (facts["wsrep_on"] === "ON")
    return [{ why: "It belongs to a Galera cluster, which has several primaries and no failover", lines: [] }];
  return [...withoutRestart(facts), ...withRestart(facts), ...asReplica(facts, slave)];
}

function withoutRestart(facts: Row): Task[] {
  const others = Object.entries(LIVE).filter(([name, wanted]) => !hasValue(facts[name], wanted.replaceAll("'", "")));
  // A connector that gives up an attempt counts as an error, and the server then refuses its whole host.
  const isStrict = !isEnabled(facts["skip_name_resolve"]) && Number(facts["max_connect_errors"]) < MANY_ERRORS;
  if (isStrict) others.push(["max_connect_errors", String(MANY_ERRORS)]);
  if (others.length === 0) return [];
  const found = others.map(([name]) => `${name} is ${String(facts[name])}`).join(", ");
  const values = others.map(([name, wanted]) => `${name} = ${wanted}`).join(", ");
  const why = `${found}. A failover needs other values. This interrupts nobody, and Interrex keeps them at later starts`;
  return [{ why, lines: [`mariadb -e "SET GLOBAL ${values}"`] }];
}

function withRestart(facts: Row): Task[] {
  const missing = Object.entries(AFTER_RESTART).filter(([name]) => !isEnabled(facts[name]));
  if (missing.length === 0) return [];
  const why = `${missing.map(([name]) => name).join(" and ")} must be on. Write this to an option file, then restart the server`;
  return [{ why, lines: ["[mariadbd]", ...missing.map(([name, value]) => `${name} = ${value}`)] }];
}

function asReplica(facts: Row, slave: Row | undefined): Task[] {
  if (!slave || slave["Slave_IO_Running"] === "No") return [];
  const tasks: Task[] = [];
  if (!isEnabled(facts["read_only"])) {
    const why = `It replicates from ${String(slave["Master_Host"])} and accepts writes, like a second primary. If no application writes on it, type`;
    tasks.push({ why, lines: [`mariadb -e "SET GLOBAL read_only = 1"`] });
  }
  if (slave["Using_Gtid"] === "No") {
    const change = "STOP SLAVE; CHANGE MASTER TO master_use_gtid = slave_pos; START SLAVE";
    tasks.push({ why: "It replicates without GTIDs. Type", lines: [`mariadb -e "${change}"`] });
  }
  return tasks;
}

/** The agent's checks that a server must pass before it is taken over. The settings among them are named above. */
const NEEDED = new Set([
  "server",
  "version",
  "encrypt_binlog",
  "GTID domains",
  "upstreams",
  "server_id",
  "relay_log",
  "rights of the agent",
]);
/** The agent only warns of these, because a dataservice that has them must continue. A new one need not begin with them. */
const NOT_TO_BEGIN_WITH = "tables without transactions";

/** `isRequired`: whether the account of replicas may log in with TLS alone. */
export function withoutTls(
  host: Host,
  user: string,
  { slave, version, isRequired }: { slave: Row | undefined; version: string; isRequired: boolean },
): Task[] {
  const lines = linesOfReplica(slave, version);
  if (lines.length === 0 && !isRequired) return [];
  const why = `Replicas log in with TLS. After a failover this server must do so, too: add this to ${passwordsFile(host)}`;
  const usual = ["ssl-ca = /etc/mysql/tls/ca.pem", "ssl-verify-server-cert = 1"];
  return [{ why, lines: [`[${user}]`, ...(lines.length > 0 ? lines : usual)] }];
}

/** Throws a SetupError that names everything at once. A place for a new server is always fit. */
export function mustBeFit(host: Host, found: FoundServer, checks: readonly EngineCheck[]): void {
  const { server, facts } = found;
  if (isEmptyDirectory(host, server.dataDirectory)) return;
  const tasks =
    facts.role === "down"
      ? [down(found)]
      : facts.trouble === null
        ? obstacles(host, found, checks)
        : [...facts.unfit, locked(host, facts)];
  if (tasks.length === 0) return;
  throw new SetupError([
    `MariaDB ${server.name} cannot be taken over as it is. Nothing was changed.`,
    ...taskLines(tasks),
  ]);
}

function down({ server: { starter } }: FoundServer): Task {
  const why = "It is down, and cannot be asked what it is like. Start it first";
  return { why, lines: starter.kind === "nobody" ? [] : [`systemctl start ${starter.unit}`] };
}

function locked(host: Host, { trouble }: ServerFacts): Task {
  const why = `It does not let root in over its Unix socket (${trouble}). If root has a password there, write it to ${passwordsFile(host)}, for root alone (mode 600)`;
  return { why, lines: ["[root]", "password = PASSWORD"] };
}

function obstacles(host: Host, found: FoundServer, checks: readonly EngineCheck[]): Task[] {
  const { facts } = found;
  const failed = checks.filter(
    ({ ok, name, level }) => (!ok && NEEDED.has(name)) || (name === NOT_TO_BEGIN_WITH && level !== "ok"),
  );
  // The server was asked over its own socket. If the agent does not reach it, one of these is the cause.
  const others = facts.unfit.length > 0 ? failed.filter(({ name }) => name !== "server") : failed;
  return [
    ...facts.unfit,
    ...others.map(({ name, detail }) => ({ why: `${name}: ${detail}`, lines: [] })),
    ...login(host, found, checks),
    ...optionFiles(host, facts),
  ];
}

/** After a failover this server's replicas must get in here, and this one must get in elsewhere. */
function login(host: Host, { facts }: FoundServer, checks: readonly EngineCheck[]): Task[] {
  const check = checks.find(({ name }) => name === "replication account");
  if (check === undefined || check.ok) return [];
  const user = facts.replicationUser?.name;
  if (user === undefined) {
    const why = "It has no account for replication alone. Create one on the primary, with a password of your own";
    return [
      {
        why,
        lines: [
          "CREATE USER replicator@'%' IDENTIFIED BY 'PASSWORD';",
          "GRANT REPLICATION SLAVE ON *.* TO replicator@'%';",
        ],
      },
    ];
  }
  if (facts.passwordFile === null || passwordOf(facts.passwordFile, user) === "") {
    const why = `When another host is the primary, this server logs in there as ${user}. Write the password to ${passwordsFile(host)}, for root alone (mode 600)`;
    return [{ why, lines: [`[${user}]`, "password = PASSWORD"] }];
  }
  if (isInner(facts.listenAddresses)) {
    const why = `The other hosts cannot reach it: it listens on ${facts.listenAddresses} alone. Write this to an option file, then restart the server`;
    return [{ why, lines: ["[mariadbd]", "bind-address = 0.0.0.0"] }];
  }
  // What was named already may be the cause, as missing words about TLS are.
  return facts.unfit.length > 0 ? [] : [{ why: `replication account: ${check.detail}`, lines: [] }];
}

/** Without one the server could not be made to start read-only. */
function optionFiles(host: Host, { configFile }: ServerFacts): Task[] {
  if (optionDirectory(host, configFile) !== null) return [];
  const file = configFile ?? "/etc/mysql/my.cnf";
  const why = `It reads no directory of option files. Make one, and add this as the last line of ${file}`;
  return [{ why, lines: ["!includedir /etc/mysql/mariadb.conf.d/"] }];
}
