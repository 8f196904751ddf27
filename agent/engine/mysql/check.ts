/** What `rex agent --check` looks at on MySQL alone. */
import type { EngineCheck } from "../engine.ts";
import { failing, warning, well } from "../check-result.ts";
import { ANSWER_MS, type Checked, type OwnChecks } from "../binlog/check.ts";
import type { Ask } from "../binlog/conditions/table.ts";
import { type ConnectionTarget, isEnabled, type Row, ServerConnection } from "../binlog/connection/connection.ts";
import { isOn } from "../binlog/server/defaults.ts";
import { SERVICE_TABLE_SQL } from "./conditions.ts";
import { checkEncryption } from "./encryption.ts";
import { checkTablespaces } from "./tablespaces.ts";

/** Older servers know `log_replica_updates` and `skip_replica_start` by other names. */
const OLDEST = "8.0.26";
const TRIED = /^(?:8\.[04]|9\.6)\./;

export const MYSQL_CHECKS: OwnChecks = {
  version: checkVersion,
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
  empty: (_, defaults) => [checkLog(defaults), checkFilters(defaults)],
  running: async (server) => [
    await checkLogsAll(server.ask),
    checkStart(server.defaults),
    checkFilters(server.defaults),
    ...(await checkIds(server)),
    await checkXProtocol(server.ask),
    ...(await checkEncryption(server.ask)),
    ...(await checkTablespaces(server.ask)),
  ],
};

export function checkVersion(version: string): EngineCheck {
  if (!/^\d+\.\d+\.\d+/.test(version) || version.includes("MariaDB"))
    return failing("version", `${version} is not MySQL`, "use MySQL 8.4");
  const isBefore = (other: string) => version.localeCompare(other, "en", { numeric: true }) < 0;
  if (isBefore(OLDEST)) return failing("version", `${version} is older than ${OLDEST}`, "use MySQL 8.4");
  if (!TRIED.test(version)) return failing("version", `${version} was never tried with Interrex`, "use MySQL 8.4");
  return well("version", version);
}

/** For a server that cannot be asked yet. */
function checkLog(defaults: ReadonlyMap<string, string>): EngineCheck {
  const off = ["skip-log-bin", "disable-log-bin"].find((name) => defaults.has(name));
  if (off === undefined) return well("log_bin", "on");
  const found = "the server would not log what it replicates, and could not take over";
  return failing("log_bin", found, `remove ${off} from the server's option file`);
}

async function checkLogsAll(ask: Ask): Promise<EngineCheck> {
  const name = "log_replica_updates";
  const [row = {}] = await ask(`SELECT @@global.${name} AS value`);
  if (isEnabled(row["value"])) return well(name, "1");
  return failing(name, "it is 0", `write ${name} = 1 to the server's option file, and restart it`);
}

/** That it starts read-only is a condition: see `conditions.ts`. */
function checkStart(defaults: ReadonlyMap<string, string>): EngineCheck {
  const name = "start by hand";
  if (!isOn(defaults.get("relay-log-recovery"))) return well(name, "the server keeps its relay log");
  const found =
    "with relay_log_recovery the server discards what it has received and not applied, when something else than the agent starts it";
  return warning(name, found, "write relay_log_recovery = 0 to an option file that is read after all others");
}

/** A primary does not show these, and has them when it returns as a replica. The filters of a replica are a condition. */
function checkFilters(defaults: ReadonlyMap<string, string>): EngineCheck {
  const name = "filters in the option files";
  const filters = [...defaults]
    .filter(([option, value]) => /^replicate-(?:do|ignore|wild|rewrite)-/.test(option) && value !== "")
    .map(([option, value]) => ({ option: option.replaceAll("-", "_"), value }));
  if (filters.length === 0) return well(name, "none");
  const found = `as a replica it leaves data out, which a failover to it loses (${filters.map(({ option, value }) => `${option} = ${value}`).join(", ")})`;
  return warning(name, found, `remove ${filters.map(({ option }) => option).join(", ")} from the server's option file`);
}

const IDS_SQL = "SELECT @@global.server_id AS id, @@global.server_uuid AS uuid";

/** Replicas with the same ids work until one has to follow the other. Members that do not answer are left out. */
async function checkIds({ ask, targets }: Checked): Promise<EngineCheck[]> {
  const [own = {}] = await ask(IDS_SQL);
  const others = await Promise.all(
    ((await targets.among)?.others ?? []).map(async ({ name, server }) => ({
      name,
      ids: server && (await idsOf({ ...targets.replicator, at: server })),
    })),
  );
  const sharing = (column: string): string =>
    others.flatMap(({ name, ids }) => (String(ids?.[column]) === String(own[column]) ? [name] : [])).join(", ");
  const [id, uuid] = [String(own["id"]), String(own["uuid"])];
  const renumber = "run `SET PERSIST server_id = N`, with a number above 0 that no other member has";
  const idFault =
    id === "0" ? "it is 0, with which a server does not replicate" : sharing("id") && `${sharing("id")} has ${id} too`;
  return [
    idFault === "" ? well("server_id", id) : failing("server_id", idFault, renumber),
    sharing("uuid") === ""
      ? well("server_uuid", uuid)
      : failing(
          "server_uuid",
          `${sharing("uuid")} has ${uuid} too, as after a copy of the files`,
          "on the one that is a replica, delete auto.cnf in the data directory, and restart it",
        ),
  ];
}

async function idsOf(target: ConnectionTarget): Promise<Row | null> {
  const connection = new ServerConnection(target);
  try {
    return await connection.askOne(IDS_SQL, ANSWER_MS);
  } catch {
    return null;
  } finally {
    connection.discard();
  }
}

async function checkXProtocol(ask: Ask): Promise<EngineCheck> {
  const name = "X protocol";
  const [row] = await ask("SHOW GLOBAL STATUS LIKE 'Mysqlx_connections_accepted'");
  const count = Number(row?.["Value"] ?? 0);
  if (count === 0) return well(name, "not in use");
  const found = `it had ${count === 1 ? "1 connection" : `${count} connections`} since the server's start, and the agent starts the server without it`;
  return warning(name, found, "let its clients use the classic protocol");
}
