/**
 * Refuses values that work on a scratch server but would harm the real one, which has sessions, accounts and replicas.
 */
import { changedNames, type ConfigTask } from "../../config/configurer.ts";
import { assertFitsMemory } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import { quoted, type Row, type ServerConnection } from "../connection/connection.ts";
import { optionOf } from "./files.ts";
import { ANSWER_MS, isRounded, isSameValue, numberOf } from "./values.ts";

const MEMORY = /_buffer(?:_pool)?_size$|^(?:query_cache|tmp_table|max_heap_table|binlog_cache)_size$/;
/** The minimum of each variable, in its own unit. The value 0 is always allowed. */
const LEAST = new Map(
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
type Judge = (value: string, askOne: (sql: string) => Promise<Row>) => Promise<string | false>;

const isWithoutTransactions: Judge = async (value) =>
  /^(?:(?:mrg_)?myisam|aria|memory|heap|csv|archive|blackhole)$/i.test(value) &&
  "after a crash its tables would differ from the binary log";

const JUDGES = new Map(
  Object.entries<Judge>({
    default_storage_engine: isWithoutTransactions,
    enforce_storage_engine: isWithoutTransactions,
    async max_connections(value, askOne) {
      const { n } = await askOne(`SELECT COUNT(*) AS n ${CLIENTS}`);
      return (
        Number(value) < Number(n) + SPARE_CONNECTIONS &&
        `the server has ${Number(n)} sessions, and needs ${SPARE_CONNECTIONS} to spare`
      );
    },
    async max_user_connections(value, askOne) {
      const { n } = await askOne(`SELECT COUNT(*) AS n ${CLIENTS} GROUP BY user ORDER BY 1 DESC LIMIT 1`);
      const isTooFew = Number(value) > 0 && Number(value) < Number(n) + SPARE_CONNECTIONS;
      return isTooFew && `an account has ${Number(n)} sessions, and needs ${SPARE_CONNECTIONS} to spare`;
    },
    async default_time_zone(value, askOne) {
      const { at } = await askOne(`SELECT CONVERT_TZ(NOW(), '+00:00', ${quoted(value)}) AS at`);
      return (
        at === null &&
        "the server does not know that time zone, and would not start. Load the time zone tables, or give an offset such as +01:00"
      );
    },
    async skip_name_resolve(value, askOne) {
      const named = "host REGEXP '[g-z]' AND host NOT IN ('localhost', @@hostname)";
      const { account } = await askOne(`SELECT MIN(CONCAT(user, '@', host)) AS account FROM mysql.user WHERE ${named}`);
      return isSameValue(value, "1") && typeof account === "string" && `the account ${account} could not log in`;
    },
  }),
);

/** `wanted`: the values as a start would read them. Throws the Refusal `harmful-value` or `invalid-setting`. */
export async function assertFitsServer(
  task: ConfigTask,
  wanted: ReadonlyMap<string, string | null>,
  connection: ServerConnection,
): Promise<void> {
  for (const name of changedNames(task)) {
    const [typed, value] = [task.content.settings[name], wanted.get(name)];
    if (typed === undefined || typeof value !== "string") continue;
    const amount = numberOf(value);
    if (MEMORY.test(name)) assertFitsMemory(name, amount);
    if (numberOf(typed) !== amount && !Number.isNaN(numberOf(typed) + amount) && !isRounded(typed, value))
      throw new Refusal("invalid-setting", `${name} = ${typed} is out of range: the server would take ${value}`);
    const least = LEAST.get(name) ?? 0;
    const harm =
      amount > 0 && amount < least
        ? `less than ${least} would interrupt normal work or replication`
        : await JUDGES.get(optionOf(name))?.(value, (sql) => connection.askOne(sql, ANSWER_MS));
    if (harm) throw new Refusal("harmful-value", `${name} = ${typed}: ${harm}`);
  }
}
