/** The MySQL-specific checks of `rex agent --check`. */
import { withSubject, failing, type Requirement, type CheckFinding, warning, passing } from "../requirements.ts";
import {
  type ServerCheckContext,
  type FileCheckContext,
  type EngineChecks,
  LOG_BIN_CONFIGURED,
} from "../binlog/check.ts";
import { type ConnectionTarget, isEnabled, type Row, withConnection } from "../binlog/connection/connection.ts";
import { CHECK_QUERY_TIMEOUT_MS } from "../binlog/limits.ts";
import { isOn } from "../binlog/server/defaults.ts";
import { SERVICE_TABLE_SQL } from "./conditions.ts";
import { MYSQL_NEEDS, PLUGIN_REQUIREMENT } from "./needs.ts";
import { TABLESPACE_REMEDY, describeExternalTablespaces } from "./tablespaces.ts";

const FILTERS: Requirement<FileCheckContext> = {
  code: "filters-in-the-option-files",
  line: "filters in the option files",
  must: "The option files have no replication filter.",
  evaluate: checkFilters,
};

export const MYSQL_CHECKS: EngineChecks = {
  needs: MYSQL_NEEDS,
  rights: [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "EVENT",
    "PROCESS",
    "RELOAD",
    "CREATE USER",
    "REPLICATION CLIENT",
    "BINLOG_ADMIN",
    "CLONE_ADMIN",
    "CONNECTION_ADMIN",
    "PERSIST_RO_VARIABLES_ADMIN",
    "REPLICATION_SLAVE_ADMIN",
    "SYSTEM_USER",
    "SYSTEM_VARIABLES_ADMIN",
  ],
  copyRights: ["BACKUP_ADMIN"],
  serviceTable: SERVICE_TABLE_SQL,
  empty: [{ ...LOG_BIN_CONFIGURED, evaluate: checkLog }, FILTERS],
  running: [
    {
      code: "start-by-hand",
      line: "start by hand",
      must: "A start keeps the relay log.",
      setup: "meets",
      evaluate: checkStart,
    },
    FILTERS,
    {
      code: "server-ids",
      line: "*",
      must: "`server_id` and `server_uuid` are unique.",
      setup: "stops",
      evaluate: checkIds,
    },
    PLUGIN_REQUIREMENT,
    { code: "x-protocol", line: "X protocol", must: "No client uses the X protocol.", evaluate: checkXProtocol },
    {
      code: "binlog-encryption",
      line: "binlog_encryption",
      must: "The agent can read the log.",
      evaluate: checkEncryption,
    },
    { code: "tablespaces", must: "All tablespaces are in the data directory.", evaluate: checkTablespaces },
  ],
};

function checkLog({ defaults }: FileCheckContext): CheckFinding {
  const off = ["skip-log-bin", "disable-log-bin"].find((name) => defaults.has(name));
  if (off === undefined) return passing("on");
  const found = "the server would not log what it replicates, and could not take over";
  return failing(found, `remove ${off} from the server's option file`);
}

/**
 * Warns if `relay_log_recovery` is on, because a start by hand would then discard the relay log. Whether the server
 * starts read-only is checked in `conditions.ts`.
 */
function checkStart({ defaults }: FileCheckContext): CheckFinding {
  if (!isOn(defaults.get("relay-log-recovery"))) return passing("the server keeps its relay log");
  const found =
    "with relay_log_recovery the server discards what it has received and not applied, when something else than the agent starts it";
  return warning(found, "write relay_log_recovery = 0 to an option file that is read after all others");
}

/**
 * Warns about replication filters in the option files. A primary does not show them, but uses them when it returns as a
 * replica. The agent monitors a replica's active filters separately.
 */
function checkFilters({ defaults }: FileCheckContext): CheckFinding {
  const filters = [...defaults]
    .filter(([option, value]) => /^replicate-(?:do|ignore|wild|rewrite)-/.test(option) && value !== "")
    .map(([option, value]) => ({ option: option.replaceAll("-", "_"), value }));
  if (filters.length === 0) return passing("none");
  const found = `as a replica it leaves data out, which a failover to it loses (${filters.map(({ option, value }) => `${option} = ${value}`).join(", ")})`;
  return warning(found, `remove ${filters.map(({ option }) => option).join(", ")} from the server's option file`);
}

const IDS_SQL = "SELECT @@global.server_id AS server_id, @@global.server_uuid AS server_uuid";
const ID_REMEDIES = {
  server_id: "run `SET PERSIST server_id = N`, with a number above 0 that no other member has",
  server_uuid: "on the one that is a replica, delete auto.cnf in the data directory, and restart it",
};

/**
 * Checks that no other member has this server's `server_id` or `server_uuid`. Two replicas with the same ids work until
 * one has to follow the other. Members that do not respond are skipped.
 */
async function checkIds({ query, targets, options }: ServerCheckContext): Promise<CheckFinding[]> {
  const [own = {}] = await query(IDS_SQL);
  const others = (await targets.among)?.others ?? [];
  const theirs = await Promise.all(
    others.map(
      async ({ server }) =>
        server && readIds({ ...targets.replicator, at: server, guard: options.keys?.guard(server) }),
    ),
  );
  return Object.entries(ID_REMEDIES).map(([variable, remedy]) => {
    const id = String(own[variable]);
    const sharing = others.flatMap(({ name }, at) => (String(theirs[at]?.[variable]) === id ? [name] : [])).join(", ");
    const shared =
      sharing && `${sharing} has ${id} too${variable === "server_uuid" ? ", as after a copy of the files" : ""}`;
    const fault = id === "0" ? "it is 0, with which a server does not replicate" : shared;
    return withSubject(variable, fault === "" ? passing(id) : failing(fault, remedy));
  });
}

function readIds(target: ConnectionTarget): Promise<Row | null> {
  return withConnection(target, (connection) => connection.queryOne(IDS_SQL, CHECK_QUERY_TIMEOUT_MS)).catch(() => null);
}

async function checkXProtocol({ query }: ServerCheckContext): Promise<CheckFinding> {
  const [row] = await query("SHOW GLOBAL STATUS LIKE 'Mysqlx_connections_accepted'");
  const count = Number(row?.["Value"] ?? 0);
  if (count === 0) return passing("not in use");
  const found = `it had ${count === 1 ? "1 connection" : `${count} connections`} since the server's start, and the agent starts the server without it`;
  return warning(found, "let its clients use the classic protocol");
}

async function checkEncryption({ query }: ServerCheckContext): Promise<CheckFinding[]> {
  const [settings = {}] = await query("SELECT @@global.binlog_encryption AS is_on");
  if (!isEnabled(settings["is_on"])) return [];
  const found =
    "it is ON, so the agent cannot read the binary log. If this server crashes as the primary, a failover loses the commits that no replica has received, and its errant transactions always need a copy";
  return [warning(found, "use synchronous durability, which loses no acknowledged commit")];
}

/**
 * Warns about tablespaces outside the data directory. Reports nothing if the server has so many tables that the query
 * times out.
 */
async function checkTablespaces({ query }: ServerCheckContext): Promise<CheckFinding[]> {
  const found = await describeExternalTablespaces(query).catch(() => null);
  return found === null ? [] : [warning(`backups and rebuilds are refused: ${found}`, TABLESPACE_REMEDY)];
}
