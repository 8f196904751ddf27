/**
 * Refuses values that pass the test on a temporary, empty server, but would harm the real one, which has sessions,
 * accounts and replicas.
 */
import { changedNames, type ConfigTask } from "../../config/configurer.ts";
import { assertFitsMemory } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import { quoteString, type Row, type ServerConnection } from "../connection/connection.ts";
import { toOptionName } from "./files.ts";
import { QUERY_TIMEOUT_MS, isRounded, isSameValue, parseNumericValue } from "./values.ts";

const MEMORY_VARIABLES = /_buffer(?:_pool)?_size$|^(?:query_cache|tmp_table|max_heap_table|binlog_cache)_size$/;
/** The minimum of each variable, in its own unit. The value 0 is always allowed. */
const MINIMUMS = new Map(
  Object.entries({
    max_execution_time: 1_000,
    wait_timeout: 5,
    interactive_timeout: 5,
    max_allowed_packet: 2 ** 20,
    // A transaction that exceeds these would stop every replica.
    max_binlog_cache_size: 2 ** 26,
    max_binlog_stmt_cache_size: 2 ** 26,
    // A replica that was disconnected must still find its position in the binary log.
    binlog_expire_logs_seconds: 600,
    max_connect_errors: 100,
  }),
);
/** Room for the agent's sessions, and a few more. */
const SPARE_CONNECTIONS = 10;
const CLIENTS = "FROM information_schema.processlist WHERE user NOT IN ('system user', 'event_scheduler')";

/** Returns the harm that the value would do, or false if it is harmless. */
type HarmCheck = (value: string, queryOne: (sql: string) => Promise<Row>) => Promise<string | false>;

const checkTransactional: HarmCheck = async (value) =>
  /^(?:(?:mrg_)?myisam|aria|memory|heap|csv|archive|blackhole)$/i.test(value) &&
  "after a crash its tables would differ from the binary log";

const HARM_CHECKS = new Map(
  Object.entries<HarmCheck>({
    default_storage_engine: checkTransactional,
    enforce_storage_engine: checkTransactional,
    async max_connections(value, queryOne) {
      const { n } = await queryOne(`SELECT COUNT(*) AS n ${CLIENTS}`);
      return (
        Number(value) < Number(n) + SPARE_CONNECTIONS &&
        `the server has ${Number(n)} sessions, and needs ${SPARE_CONNECTIONS} to spare`
      );
    },
    async max_user_connections(value, queryOne) {
      const { n } = await queryOne(`SELECT COUNT(*) AS n ${CLIENTS} GROUP BY user ORDER BY 1 DESC LIMIT 1`);
      const isTooFew = Number(value) > 0 && Number(value) < Number(n) + SPARE_CONNECTIONS;
      return isTooFew && `an account has ${Number(n)} sessions, and needs ${SPARE_CONNECTIONS} to spare`;
    },
    async default_time_zone(value, queryOne) {
      const { at } = await queryOne(`SELECT CONVERT_TZ(NOW(), '+00:00', ${quoteString(value)}) AS at`);
      return (
        at === null &&
        "the server does not know that time zone, and would not start. Load the time zone tables, or give an offset such as +01:00"
      );
    },
    async skip_name_resolve(value, queryOne) {
      const named = "host REGEXP '[g-z]' AND host NOT IN ('localhost', @@hostname)";
      const { account } = await queryOne(
        `SELECT MIN(CONCAT(user, '@', host)) AS account FROM mysql.user WHERE ${named}`,
      );
      return isSameValue(value, "1") && typeof account === "string" && `the account ${account} could not log in`;
    },
  }),
);

/**
 * Checks that each changed value is in range, and harmless for the running server. `wanted` has the values that the
 * server would use after a restart. Throws the Refusal `harmful-value` or `invalid-setting`.
 */
export async function assertFitsServer(
  task: ConfigTask,
  wanted: ReadonlyMap<string, string | null>,
  connection: ServerConnection,
): Promise<void> {
  for (const name of changedNames(task)) {
    const [typed, value] = [task.content.settings[name], wanted.get(name)];
    if (typed === undefined || typeof value !== "string") continue;
    const amount = parseNumericValue(value);
    if (MEMORY_VARIABLES.test(name)) assertFitsMemory(name, amount);
    if (
      parseNumericValue(typed) !== amount &&
      !Number.isNaN(parseNumericValue(typed) + amount) &&
      !isRounded(typed, value)
    )
      throw new Refusal("invalid-setting", `${name} = ${typed} is out of range: the server would take ${value}`);
    const minimum = MINIMUMS.get(name) ?? 0;
    const harm =
      amount > 0 && amount < minimum
        ? `less than ${minimum} would interrupt normal work or replication`
        : await HARM_CHECKS.get(toOptionName(name))?.(value, (sql) => connection.queryOne(sql, QUERY_TIMEOUT_MS));
    if (harm) throw new Refusal("harmful-value", `${name} = ${typed}: ${harm}`);
  }
}
