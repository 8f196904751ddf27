/** Settings with which MariaDB or MySQL runs, and a dataservice does not work. */
import type { EngineCheck } from "../engine.ts";
import { failing, brokenLimits, isBelow, type Limit } from "../check-result.ts";
import { codeOf, type ConnectionTarget, type Row, ServerConnection } from "./connection/connection.ts";

const ANSWER_MS = 3_000;
/** Even one replica needs a stream, a watch and a session for questions. */
const MIN_CONNECTIONS = 3;
/** The server writes events of its own, whatever clients may send. */
const MIN_PACKET_BYTES = 1_048_576;

/** `CLONE` refuses less. */
const MIN_CLONE_PACKET_BYTES = 2_097_152;
/** `mariadb-backup` reads all variables and the status with the server's defaults. */
const MIN_BACKUP = { rows: 1_000, tableBytes: 1_048_576, memoryBytes: 16_777_216 };
const MIN_RELAY_LOG_BYTES = 1_048_576;
const MIN_EXAMINED_ROWS = 1_000;
const MIN_STATEMENT_SECONDS = 1;

/** Only MySQL has that variable. */
function isMysql(all: Readonly<Record<string, string>>): boolean {
  return "persisted_globals_load" in all;
}

function onlyOn(engine: "mariadb" | "mysql", limits: Limit[]): Limit[] {
  return limits.map((limit) => ({
    ...limit,
    isBroken: (value, all) => isMysql(all) === (engine === "mysql") && limit.isBroken(value, all),
  }));
}

/** For a variable that no option file can set. */
function setAtRunTime(name: string): Pick<Limit, "name" | "wanted" | "remedy"> {
  const remedy = `SET GLOBAL ${name} = DEFAULT; and remove it from init_file, or from what else sets it`;
  return { name, wanted: "DEFAULT", remedy };
}

function mustBeOff(name: string, harm: string): Limit {
  return { name, isBroken: (value) => value === "ON", harm, wanted: "OFF" };
}

/** `slave_max_allowed_packet` of MariaDB, `replica_max_allowed_packet` of MySQL, which has both names. */
function packetsOf(name: string): Limit {
  return {
    name,
    isBroken: (value, all) => Number(value) < Math.max(MIN_PACKET_BYTES, Number(all["max_allowed_packet"])),
    harm: "a replica cannot receive every event of the binary log",
    wanted: "1G",
  };
}

const LIMITS: readonly Limit[] = [
  mustBeOff("skip_networking", "no replica and no connector reaches the server"),
  mustBeOff("offline_mode", "the server lets in neither clients nor replicas"),
  mustBeOff("innodb_read_only", "the server can neither replicate nor become the primary"),
  {
    name: "thread_handling",
    isBroken: (value) => value === "no-threads",
    harm: "the server serves one session at a time",
    wanted: "one-thread-per-connection",
  },
  {
    ...setAtRunTime("sql_select_limit"),
    isBroken: (value, all) => Number(value) < (isMysql(all) ? 1 : MIN_BACKUP.rows),
    harm: "replicas or backups get no whole answer to their first queries",
  },
  {
    name: "max_connections",
    isBroken: isBelow(MIN_CONNECTIONS),
    harm: "agents and replicas do not all get a session",
    wanted: "151",
  },
  {
    name: "max_user_connections",
    isBroken: isBelow(MIN_CONNECTIONS),
    harm: "agents and replicas do not all get a session",
    wanted: "0",
  },
  {
    name: "init_connect",
    isBroken: (value) => /character_set_results\W+(?:ucs2|utf16|utf32)/i.test(value),
    harm: "a replica cannot read the answers of its primary",
    wanted: '""',
  },
  packetsOf("slave_max_allowed_packet"),
  packetsOf("replica_max_allowed_packet"),
  ...onlyOn("mariadb", [
    {
      name: "max_join_size",
      isBroken: isBelow(MIN_EXAMINED_ROWS),
      harm: "the server refuses the queries with which a replica begins to stream",
      wanted: "18446744073709551615",
    },
    {
      name: "max_statement_time",
      isBroken: isBelow(MIN_STATEMENT_SECONDS),
      harm: "the server cancels statements of replicas and backups",
      wanted: "0",
    },
    {
      name: "tx_read_only",
      isBroken: (value) => value === "ON",
      harm: "a replica's SQL thread cannot apply anything",
      wanted: "OFF",
      remedy:
        "SET GLOBAL tx_read_only = OFF; and remove it from init_file, or transaction_read_only from the option file",
    },
    {
      name: "tmp_disk_table_size",
      isBroken: isBelow(MIN_BACKUP.tableBytes),
      harm: "mariadb-backup cannot read the server's variables",
      wanted: "18446744073709551615",
    },
    {
      name: "max_session_mem_used",
      isBroken: isBelow(MIN_BACKUP.memoryBytes),
      harm: "the server cancels statements of mariadb-backup",
      wanted: "9223372036854775807",
    },
  ]),
  ...onlyOn("mysql", [
    {
      name: "log_bin",
      isBroken: (value) => value === "OFF",
      harm: "the server can neither become the primary nor report its position",
      wanted: "binlog",
    },
    mustBeOff("transaction_read_only", "a replica can neither store its position nor apply anything"),
    {
      name: "max_allowed_packet",
      isBroken: isBelow(MIN_CLONE_PACKET_BYTES),
      harm: "CLONE refuses to copy the server",
      wanted: "64M",
    },
    {
      name: "relay_log_space_limit",
      isBroken: isBelow(MIN_RELAY_LOG_BYTES),
      harm: "a replica receives too slowly for a switch",
      wanted: "0",
    },
    {
      name: "innodb_force_recovery",
      isBroken: (value) => value !== "0",
      harm: "the server can neither replicate nor become the primary",
      wanted: "0",
    },
    {
      name: "replica_parallel_type",
      isBroken: (value, all) => value === "DATABASE" && all["replica_parallel_workers"] !== "0",
      harm: "replication does not start while it preserves the order of commits",
      wanted: "LOGICAL_CLOCK",
    },
    {
      name: "replica_compressed_protocol",
      isBroken: (value, all) => value === "ON" && !all["protocol_compression_algorithms"]?.includes("zlib"),
      harm: "a replica needs zlib, which such a primary does not offer",
      wanted: "OFF",
    },
  ]),
];

function secureTransportFor(replicator: ConnectionTarget): Limit {
  return {
    name: "require_secure_transport",
    isBroken: (value) => value === "ON" && !replicator.tls?.(),
    harm: "replicas are refused unless server.password_file gives them TLS",
    wanted: "OFF",
  };
}

/** What MySQL has persisted overrides its option files. */
function inOptionFile(name: string, wanted: string, canPersist: boolean): string {
  const reset = canPersist ? `run \`RESET PERSIST IF EXISTS ${name}\`, ` : "";
  return `${reset}write ${name} = ${wanted} to the server's option file, and restart it`;
}

/** ER_WRONG_COMPRESSION_ALGORITHM_CLIENT of MySQL, which lets nobody in who could read the setting. */
const WRONG_COMPRESSION = 3_922;
const ONLY_COMPRESSED = failing(
  "protocol_compression_algorithms",
  "the server refuses agents and replicas, whose sessions are not compressed",
  inOptionFile("protocol_compression_algorithms", "zlib,zstd,uncompressed", true),
);

/** Empty too where the server does not answer, which another check reports. */
export async function limitChecks({
  own,
  replicator,
}: Record<"own" | "replicator", ConnectionTarget>): Promise<EngineCheck[]> {
  const connection = new ServerConnection(own);
  let rows: Row[];
  try {
    rows = await connection.ask("SHOW GLOBAL VARIABLES", ANSWER_MS);
  } catch (error) {
    return codeOf(error) === WRONG_COMPRESSION ? [ONLY_COMPRESSED] : [];
  } finally {
    connection.discard();
  }
  const values = Object.fromEntries(rows.map((row) => [String(row["Variable_name"]), String(row["Value"])]));
  return brokenLimits([...LIMITS, secureTransportFor(replicator)], values, ({ name, wanted }) =>
    inOptionFile(name, wanted, isMysql(values)),
  );
}
