/**
 * Checks that the replicas really have synchronized copies of the primary's logical failover slots, and explains why
 * not.
 */
import {
  withSubject,
  getErrorMessage,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
} from "../../requirements.ts";
import { ServerConnection, type Row } from "../connection/connection.ts";
import { parseConninfo } from "../connection/conninfo-params.ts";
import type { PostgresOptions } from "../options.ts";
import { memberSlotName } from "../replication/slots.ts";
import { MEMBER_TIMEOUT_MS, type ReachedMember, type CheckedServer, type CheckedServerFacts } from "./facts.ts";
import { explainLoginError, RELOAD_SQL, setWithReload, setWithRestart } from "./remedies.ts";

export const FIRST_TO_SYNCHRONISE_SLOTS = 17;
/** From this version on, a logical slot on the primary raises the effective `wal_level` automatically. */
const FIRST_TO_RAISE_WAL_LEVEL = 19;
/** A replica synchronizes its primary's logical slots only if these settings are on. */
export const SLOT_SYNC_SETTINGS = ["sync_replication_slots", "hot_standby_feedback"];
/** A synchronized slot is temporary until it has caught up. A promotion before then drops it. */
const COPIES_SQL = "SELECT slot_name, temporary FROM pg_replication_slots WHERE synced AND invalidation_reason IS NULL";

/** Returns the names of the failover slots, or none if the server is a standby. */
export function listFailoverSlots({ isInRecovery, slots }: CheckedServerFacts): string[] {
  return isInRecovery ? [] : slots.filter((slot) => slot.survivesFailover === true).map(({ name }) => name);
}

export const SLOT_COPY_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "slot-copies",
    line: "logical slots on *",
    must: "each replica has a usable copy of the primary's failover slots",
    async evaluate(server) {
      const replicas = listFailoverSlots(server).length > 0 ? (await server.responses).reached : [];
      return Promise.all(
        replicas.map(async (replica) => withSubject(replica.name, await checkSlotCopies(replica, server))),
      );
    },
  },
  {
    code: "slot-copying",
    line: "* for copying slots",
    must: "a replica with `sync_replication_slots` has a `dbname`, a slot, a login at the primary, and before version 19 `wal_level = logical`",
    async evaluate({ major, isInRecovery, settings, options, responses }) {
      const primary = (await responses).reached.find(({ role }) => role === "primary");
      if (
        major < FIRST_TO_SYNCHRONISE_SLOTS ||
        !isInRecovery ||
        settings["sync_replication_slots"] !== "on" ||
        !primary
      )
        return [];
      const database = parseConninfo(settings["primary_conninfo"] ?? "").get("dbname");
      const verdicts: CheckFinding[] = [];
      const warnMissing = (what: string, found: string, remedy?: string) =>
        verdicts.push(withSubject(what, warning(`${found}: this replica copies no logical slot`, remedy)));
      if (!database) warnMissing("dbname", "primary_conninfo has none", `in psql: ${suggestDbname(options)}`);
      if (major < FIRST_TO_RAISE_WAL_LEVEL && settings["wal_level"] !== "logical")
        warnMissing("wal_level", "it is not logical", setWithRestart("wal_level", "logical"));
      if (!settings["primary_slot_name"]) warnMissing("primary_slot_name", "it is empty", suggestOwnSlot(options));
      const target = { ...primary.target, ...(database && { database }) };
      await new ServerConnection(target).queryOnce("SELECT 1", MEMBER_TIMEOUT_MS).catch((error: unknown) => {
        const { level, found, remedy } = explainLoginError(error, { ...target, member: primary.name }, options);
        if (level === "fail") warnMissing("login", found, remedy);
      });
      return verdicts;
    },
  },
];

async function checkSlotCopies(
  { name: member, target, settings }: ReachedMember,
  server: CheckedServer,
): Promise<CheckFinding> {
  const loss = "consumers lose their place when it is promoted";
  const off = SLOT_SYNC_SETTINGS.filter((each) => settings[each] === "off");
  if (off.length > 0) {
    const on = off.map((each) => `ALTER SYSTEM SET ${each} = 'on';`).join(" ");
    const remedy = `on ${member}, in psql: ${on} ${suggestDbname(server.options)}`;
    return warning(`${off.join(" and ")} off: it copies no logical slot, and ${loss}`, remedy);
  }
  let copies: Row[];
  try {
    copies = await new ServerConnection(target).queryOnce(COPIES_SQL, MEMBER_TIMEOUT_MS);
  } catch (error) {
    const { remedy } = explainLoginError(error, { ...target, member }, server.options);
    return warning(`not known whether it has copies: ${getErrorMessage(error)}`, remedy);
  }
  const wanted = listFailoverSlots(server);
  const findCopy = (slot: string) => copies.find((copy) => copy["slot_name"] === slot);
  const missing = wanted.filter((slot) => findCopy(slot) === undefined);
  const wait = `wait half a minute if it is new; else rex agent --check on ${member} says why, or its server's log`;
  if (missing.length > 0) return warning(`it has no copy of ${missing.join(", ")}: ${loss}`, wait);
  const behind = wanted.filter((slot) => findCopy(slot)?.["temporary"] === true);
  if (behind.length === 0) return passing(`it has a copy of ${wanted.join(", ")}`);
  return warning(`its copy of ${behind.join(", ")} is not usable yet: ${loss}`, "let the slot's consumer catch up");
}

/**
 * Returns the remedy for an empty `primary_slot_name`. The operator must set it, because the agent does so only when it
 * points the server at a new upstream, and leaves a streaming server alone.
 */
function suggestOwnSlot({ memberSlots, applicationName }: PostgresOptions): string {
  const statement = setWithReload("primary_slot_name", memberSlotName(applicationName));
  if (memberSlots === true) return statement;
  return `set member_slots = "on" in [server] on every member; then restart the agents; then ${statement}`;
}

/**
 * Returns a psql command that adds `dbname` to `primary_conninfo`. The server builds the new value itself, because the
 * current one may contain a password that must not be printed.
 */
function suggestDbname({ database }: PostgresOptions): string {
  const parameter = ` dbname='${database.replaceAll(/['\\]/g, String.raw`\$&`)}'`.replaceAll("'", "''");
  const statement = `format('ALTER SYSTEM SET primary_conninfo = %L', setting || '${parameter}')`;
  const withoutDbname = "name = 'primary_conninfo' AND setting !~ '^$|dbname *='";
  return String.raw`SELECT ${statement} FROM pg_settings WHERE ${withoutDbname} \gexec \\ ${RELOAD_SQL}`;
}
