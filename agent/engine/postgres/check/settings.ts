/** The settings of a running server that a failover depends on. */
import { parseSyncStandbyCount } from "#shared/domain/standby-names.ts";
import {
  failing,
  isBelow,
  type SettingLimit,
  toLimitRequirement,
  type Requirement,
  warning,
  passing,
} from "../../requirements.ts";
import { isInterruptible } from "../archive/restore-command.ts";
import { LAST_WAL_WARNING, cutsLastWal } from "../server/sender-shutdown.ts";
import type { CheckedServer } from "./facts.ts";
import { RELOAD_SQL, setWithReload, setWithRestart } from "./remedies.ts";

/**
 * Enough for two replicas. Each needs one WAL sender for its stream, and one for the idle connection by which its agent
 * notices the loss of this server. The local agent's probe needs another.
 */
const MIN_WAL_SENDERS = 5;
/** Each of two replicas needs the slot that the agent creates, and a temporary one. */
const MIN_SLOTS = 4;
const MIN_TEMP_FILE_KB = 1_024;
/**
 * The minimum for `wal_sender_timeout`. Members set their own timeout for their streams, but the WAL stream of
 * `pg_basebackup` is subject to the server's.
 */
const MIN_SENDER_TIMEOUT_MS = 1_000;
const FIRST_TO_RELOAD_RESTORE_COMMAND = 14;

function requireWithRestart(name: string, wanted: string, isBroken: SettingLimit["isBroken"], harm: string) {
  return toLimitRequirement({ name, wanted, isBroken, harm, isShown: true }, setWithRestart);
}

function requireWithReload(name: string, wanted: string, isBroken: SettingLimit["isBroken"], harm: string) {
  return toLimitRequirement({ name, wanted, isBroken, harm }, setWithReload);
}

/**
 * A very short `transaction_timeout` prevents logins. A login runs in a transaction, whose timer starts before the
 * session can override the setting.
 */
export const TRANSACTION_TIMEOUT = requireWithReload(
  "transaction_timeout",
  "0",
  isBelow(100),
  "the server ends sessions while they log in",
);

export const SETTING_REQUIREMENTS: Requirement<CheckedServer>[] = [
  requireWithRestart("hot_standby", "on", (value) => value !== "on", "a replica answers neither its agent nor clients"),
  requireWithRestart("wal_level", "replica", (value) => value === "minimal", "no replica can stream from this server"),
  requireWithRestart(
    "max_wal_senders",
    "10",
    (value) => Number(value) < MIN_WAL_SENDERS,
    "replicas and agents are refused",
  ),
  requireWithReload(
    "full_page_writes",
    "on",
    (value) => value === "off",
    "neither pg_rewind nor a copy of a replica works",
  ),
  requireWithReload(
    "wal_receiver_create_temp_slot",
    "off",
    (value, all) => value === "on" && Number(all["max_replication_slots"]) < MIN_SLOTS,
    "a replica does not stream while its primary has no free slot",
  ),
  requireWithReload(
    "temp_file_limit",
    "1GB",
    (value) => value !== "-1" && Number(value) < MIN_TEMP_FILE_KB,
    "pg_basebackup cannot copy this server: the backup's manifest is a temporary file",
  ),
  requireWithReload(
    "wal_sender_timeout",
    "60s",
    isBelow(MIN_SENDER_TIMEOUT_MS),
    "the server ends the stream of WAL that pg_basebackup needs for a copy",
  ),
  TRANSACTION_TIMEOUT,
  {
    code: "wal-sender-shutdown-timeout",
    line: "wal_sender_shutdown_timeout",
    must: "`wal_sender_shutdown_timeout`, from version 19 on, is -1 or at least 10 s",
    evaluate: ({ settings: { wal_sender_shutdown_timeout: ms = "-1" } }) =>
      cutsLastWal(ms)
        ? warning(`it is ${ms} ms, so ${LAST_WAL_WARNING}`, setWithReload("wal_sender_shutdown_timeout", "-1"))
        : [],
  },
  {
    code: "server-configuration",
    line: "configuration of the server",
    must: "the configuration files have no error, and no change waits for a restart",
    warningSameAs: ["restart-pending"],
    evaluate({ badLines, pendingRestart, settings }) {
      const [badLine] = badLines ?? [];
      if (badLine) {
        const found = `${badLine.location}: ${[badLine.name, badLine.error].join(" ").trim()}`;
        return failing(`${found}: the server would not start again`, `correct that line; ${RELOAD_SQL}`);
      }
      if (pendingRestart.length === 0) return passing(`${settings["config_file"]}`);
      const found = `${pendingRestart.join(", ")} changed in the configuration files, but not in force: the next restart, perhaps in a failover, applies it`;
      return warning(found, "restart the server when it suits you, or take the change back");
    },
  },
  {
    code: "superuser",
    must: "the agent's role is a superuser",
    sameAs: ["question-refused"],
    evaluate: ({ isSuperuser, options: { user } }) =>
      isSuperuser
        ? passing(`role ${user}`)
        : failing(`role ${user}`, `ALTER ROLE "${user}" SUPERUSER; promotion and settings need it`),
  },
  {
    code: "unlogged-tables",
    line: "unlogged tables",
    must: "the agent's database has no unlogged table",
    evaluate({ unloggedTables: count }) {
      const found = `${count} in this database, emptied by every failover and every start`;
      return count === 0 ? passing("none") : warning(found, "ALTER TABLE ... SET LOGGED, where that would be a loss");
    },
  },
  {
    code: "max-standby-streaming-delay",
    line: "max_standby_streaming_delay",
    must: "a query on a replica holds back replay for a limited time",
    evaluate({ settings: { max_standby_streaming_delay: ms } }) {
      const found = "-1: one long query on a replica holds back what it replays for as long as it runs";
      return ms === "-1"
        ? warning(found, setWithReload("max_standby_streaming_delay", "30s"))
        : passing(`${Number(ms) / 1_000} s`);
    },
  },
  {
    code: "own-standby-names",
    line: "synchronous_standby_names",
    must: "`synchronous_standby_names` is empty in an asynchronous dataservice",
    // Members stream under their own names, so a commit that waits for any other name would hang forever.
    evaluate({ settings: { synchronous_standby_names: value = "" }, among }) {
      if (value === "") return passing("empty: the dataservice says who acknowledges a commit");
      if (among === null || among.durability === "sync") return passing(value);
      const remedy = `${setWithReload("synchronous_standby_names", "")} For synchronous commits: rex set durability sync ${parseSyncStandbyCount(value)}`;
      const found = `${value}, but the dataservice is asynchronous: commits wait for these standbys, and a failover may still choose another`;
      if (value.includes("*") || among.others.some(({ name }) => value.includes(name))) return warning(found, remedy);
      return failing(`${value}: no member streams under such a name, and every commit would wait for ever`, remedy);
    },
  },
  {
    code: "restore-command",
    line: "restore_command",
    must: "before version 14, which changes it only at a restart, there is no `restore_command` but the agent's",
    // A replica whose `restore_command` cannot be turned off cannot be frozen. A failover could then be decided only if
    // the primary's server is dead. Spec: FREEZE-2
    evaluate({ major, settings: { restore_command: command = "" } }) {
      if (major >= FIRST_TO_RELOAD_RESTORE_COMMAND) return [];
      if (command === "") return passing("none");
      // The agent's wrapper around the operator's command can stop restoring from the archive without a restart.
      if (isInterruptible(command)) return passing("the agent can interrupt it without a restart");
      const remedy =
        "this version changes it only at a restart, so that the member cannot be frozen: take it out, restart";
      // The command is not printed, because it may contain a secret.
      return failing("there is one", remedy);
    },
  },
];
