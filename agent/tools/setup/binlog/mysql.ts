/** The parts of setup that are specific to MySQL, as installed by Oracle's deb and rpm packages and by Ubuntu's. */
import { existsSync } from "node:fs";
import type { Host } from "../host.ts";
import type { Arrangement, ServerFacts, Software } from "../server.ts";
import { quoteString, type Row } from "../../../engine/binlog/connection/connection.ts";
import { findModelRoute, MODEL_HOST } from "../../../engine/binlog/replication/address-accounts.ts";
import { tryLogins } from "../../../engine/binlog/replication/login.ts";
import { getChannelName, forChannel } from "../../../engine/binlog/replication/status.ts";
import { queryAsAdmin, formatClientCommand } from "./administrator.ts";
import type { DialectArrangement, GlobalVariables, SetupDialect } from "./dialect.ts";
import { softwareFor } from "./software.ts";
import { MYSQL_CHECKS } from "../../../engine/mysql/check.ts";
import { queryTimeline } from "../../../engine/mysql/gtid.ts";
import { PERSISTED_AS_ON, START_SETTINGS } from "../../../engine/mysql/start.ts";
import { mysqlPassword } from "../../../engine/binlog/replication/login-password.ts";
import { type Change, hostPath } from "../../../os/file-changes.ts";
import { unfitError, type Task } from "../tasks.ts";

const CLIENT = { client: "mysql" };
const LOGIN_TIMEOUT_MS = 10_000;

/**
 * Options that setup does not write to its option file: they are used only when the agent starts the server. A plugin
 * that is loaded twice causes an error in the log.
 */
const AGENT_ONLY_OPTIONS = /^(?:plugin-load|loose-|replicate-same-server-id|event-scheduler)/;

export const MYSQL: Software = softwareFor({
  ...CLIENT,
  engine: "mysql",
  program: "mysqld",
  units: ["mysql.service", "mysqld.service"],
  checks: MYSQL_CHECKS,
  accounts: {
    table: "mysql.user",
    needsTls: "ssl_type <> ''",
    isFit,
    // The statement may contain the plain password, because MySQL hides passwords in its logs.
    identify: (password) => `IDENTIFIED WITH caching_sha2_password BY ${quoteString(password)}`,
  },
  queryTimeline,
  notWhileApplying: ["binlog_format"],
  // This must sort after the packages' file, which is called mysqld.cnf.
  replicationFile: "z-interrex-replication.cnf",
  startSettings: Object.fromEntries(Object.entries(START_SETTINGS).filter(([name]) => !AGENT_ONLY_OPTIONS.test(name))),
  findBlockers: ({ variables, replica }, formatCommand) => [
    ...enableGtidTasks(variables, formatCommand),
    ...autoPositionTasks(replica, formatCommand),
  ],
  derivePassword: mysqlPassword,
  arrange,
  restore: resetPersisted,
});

type FormatCommand = (sql: string) => string;

const GTID_MODES = ["OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"];

/** Lists the steps that enable GTIDs online. No server's `gtid_mode` may be more than one step ahead of another's. */
function enableGtidTasks(variables: GlobalVariables, formatCommand: FormatCommand): Task[] {
  const mode = variables["gtid_mode"] ?? "";
  if (mode === "ON") return [];
  const steps = [
    ...(variables["enforce_gtid_consistency"] === "ON" ? [] : ["enforce_gtid_consistency = ON"]),
    ...GTID_MODES.slice(GTID_MODES.indexOf(mode) + 1).map((next) => `gtid_mode = ${next}`),
  ];
  const why = `gtid_mode is ${mode}. Run each line on all servers before the next, and the last when all replicas have applied what was written before. No session is interrupted, but statements that GTIDs do not allow fail from then on`;
  return [{ why, lines: steps.map((step) => formatCommand(`SET PERSIST ${step}`)) }];
}

function autoPositionTasks(replica: Row | undefined, formatCommand: FormatCommand): Task[] {
  if (replica === undefined || Number(replica["Auto_Position"]) === 1) return [];
  const channel = getChannelName(replica) === "" ? "" : ` ${forChannel(replica)}`;
  const change = `STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1${channel}; START REPLICA`;
  return [
    {
      why: "It replicates by file and position. When all servers have gtid_mode = ON, run",
      lines: [formatCommand(change)],
    },
  ];
}

async function isFit(
  facts: ServerFacts,
  { name, host, password }: Parameters<SetupDialect["accounts"]["isFit"]>[1],
): Promise<boolean> {
  const sql = `SELECT host IN ('%', '${MODEL_HOST}') AND ssl_type = '' AS can_try FROM mysql.user JOIN mysql.global_grants USING (user, host) WHERE user = ${quoteString(name)} AND host LIKE '${host ?? "%"}'
    AND priv = 'BACKUP_ADMIN' AND repl_slave_priv = 'Y' AND account_locked = 'N' AND password_expired = 'N' AND NOT IFNULL(password_lifetime, 0)`;
  const rows = await queryAsAdmin(facts, sql);
  // Only a login can test the password, and an account that is restricted to a network or to a certificate cannot be tried here.
  if (password === null || !rows.some(({ can_try }) => Number(can_try) === 1)) return rows.length > 0;
  const login = {
    ...(await findModelRoute((each) => queryAsAdmin(facts, each))),
    user: name,
    password: () => password,
    takesKey: true,
  };
  return (await tryLogins([login], LOGIN_TIMEOUT_MS)).trial === "accepted";
}

async function arrange(
  host: Host,
  { facts, variables }: { facts: ServerFacts; variables: GlobalVariables | null },
  { isPrimary, isCopied }: Pick<Arrangement, "isPrimary" | "isCopied">,
): Promise<DialectArrangement> {
  const steps = variables === null ? [] : enableGtidTasks(variables, (sql) => formatClientCommand(CLIENT, facts, sql));
  // Setup enables GTIDs by a restart, which would break existing replication. So on a server that has a source or
  // replicas, the operator must enable them online first.
  if (steps.length > 0 && (facts.upstream !== null || facts.replicas.length > 0)) throw unfitError("MySQL", steps);
  return {
    afterRestart: variables?.["gtid_mode"] === "ON" ? [] : ["gtid_mode = ON", "enforce_gtid_consistency = ON"],
    others: [],
    // The variable clone_ssl_ca exists only if the clone plugin is installed.
    changes: isPrimary && variables?.["clone_ssl_ca"] === undefined ? [installClone(facts)] : [],
    tasks: isCopied ? afterCopy(host) : [],
  };
}

function installClone(facts: ServerFacts): Change {
  const apply = async (): Promise<void> =>
    void (await queryAsAdmin(facts, "INSTALL PLUGIN clone SONAME 'mysql_clone.so'"));
  return { what: "install the plugin clone, with which the other members copy this server", details: [], apply };
}

/** Holds the login of `debian-sys-maint`, whose password Ubuntu's package generates for each host. */
const DEBIAN_LOGIN_FILE = "/etc/mysql/debian.cnf";

function afterCopy(host: Host): Task[] {
  if (!existsSync(hostPath(host, DEBIAN_LOGIN_FILE))) return [];
  const why = `A copy has the accounts of the primary. Replace ${DEBIAN_LOGIN_FILE} by that of the primary's host, or log rotation and the package's scripts cannot log in`;
  return [{ why, lines: [], isAdvice: true }];
}

/**
 * Plans to reset the variables that the agent has set with SET PERSIST. `read_only` is reset only on a server that is
 * known to be the primary. `super_read_only` is reset on a replica too, because without an agent it would make an
 * update of Debian's package hang. Whatever is not reset becomes a task for the operator. Spec: SERVICE-4
 */
function resetPersisted(facts: ServerFacts): { changes: Change[]; tasks: Task[] } {
  const resetStatements = (names: string[]): string[] => names.map((name) => `RESET PERSIST IF EXISTS ${name}`);
  const isReachable = facts.role !== "down" && facts.queryError === null;
  const toReset = PERSISTED_AS_ON.filter((name) => isReachable && (facts.role === "primary" || name !== "read_only"));
  const remaining = PERSISTED_AS_ON.filter((name) => !toReset.includes(name));
  const apply = async (): Promise<void> => void (await queryAsAdmin(facts, ...resetStatements(toReset)));
  const why = `The server keeps starting with ${remaining.join(", ")}. To change that, run this while the server is up`;
  return {
    changes:
      toReset.length === 0
        ? []
        : [{ what: `take ${toReset.join(", ")} out of the persisted variables`, details: [], apply }],
    tasks:
      remaining.length === 0
        ? []
        : [
            {
              why,
              lines: [formatClientCommand(CLIENT, facts, resetStatements(remaining).join("; "))],
              isAdvice: isReachable,
            },
          ],
  };
}
