/** Settings with which MariaDB or MySQL runs, and a dataservice does not work. */
import type { EngineCheck } from "../engine.ts";
import { failing } from "../finding.ts";
import { brokenLimits, isBelow, type Limit } from "../limits.ts";
import { codeOf, type ConnectionTarget, type Row, ServerConnection } from "./connection/connection.ts";

const ANSWER_MS = 3_000;
/** Even one replica needs a stream, a watch and a session for questions. */
const MIN_CONNECTIONS = 3;
/** The server writes events of its own, whatever clients may send. */
const MIN_PACKET_BYTES = 1_048_576;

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
    name: "sql_select_limit",
    isBroken: (value) => value === "0",
    harm: "a replica gets no answer to the queries with which it begins to stream",
    wanted: "DEFAULT",
    remedy: "SET GLOBAL sql_select_limit = DEFAULT; and remove it from init_file, or from what else sets it",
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
  packetsOf("slave_max_allowed_packet"),
  packetsOf("replica_max_allowed_packet"),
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
    inOptionFile(name, wanted, "persisted_globals_load" in values),
  );
}
