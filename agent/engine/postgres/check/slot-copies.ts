/** Whether the replicas really have copies of the logical slots that are to survive a failover, and why not. */
import type { EngineCheck } from "../../engine.ts";
import { warning, well } from "../../check-result.ts";
import { ServerConnection, type ConnectionTarget, type Row } from "../connection/connection.ts";
import { parseWords } from "../connection/conninfo-words.ts";
import type { PostgresOptions } from "../options.ts";
import { slotOf } from "../replication/slots.ts";
import type { ServerFacts } from "./facts.ts";
import { setting, settingAtStart, remedyFor } from "./remedies.ts";

const ASK_MS = 2_000;
const FIRST_TO_SYNCHRONISE_SLOTS = 17;
const RELOAD = "SELECT pg_reload_conf();";
/** Without these a replica does not copy its primary's logical slots. */
export const FOR_SLOTS = ["sync_replication_slots", "hot_standby_feedback"];
/** A copy is temporary until it has caught up, and a promotion drops it then. */
const COPIES_SQL = "SELECT slot_name, temporary FROM pg_replication_slots WHERE synced AND invalidation_reason IS NULL";

/** A member's server, with a database. */
interface Entered {
  name: string;
  target: ConnectionTarget;
}

/** The logical slots of this primary that its replicas are to copy. */
export function survivingSlots({ isInRecovery, slots }: ServerFacts): string[] {
  return isInRecovery ? [] : slots.filter((slot) => slot.survivesFailover === true).map(({ name }) => name);
}

/** On the primary: looks for the copies on a replica, which has these `settings`. */
export async function checkCopies(
  { name: member, target, settings }: Entered & { settings: Record<string, string> },
  facts: ServerFacts,
  options: PostgresOptions,
): Promise<EngineCheck> {
  const name = `logical slots on ${member}`;
  const loss = "consumers lose their place when it is promoted";
  const off = FOR_SLOTS.filter((each) => settings[each] === "off");
  if (off.length > 0) {
    const on = off.map((each) => `ALTER SYSTEM SET ${each} = 'on';`).join(" ");
    const remedy = `on ${member}, in psql: ${on} ${addDatabase(options)}`;
    return warning(name, `${off.join(" and ")} off: it copies no logical slot, and ${loss}`, remedy);
  }
  let copies: Row[];
  try {
    copies = await new ServerConnection(target).askOnce(COPIES_SQL, ASK_MS);
  } catch (error) {
    const found = `not known whether it has copies: ${error instanceof Error ? error.message : String(error)}`;
    return warning(name, found, remedyFor(error, { ...target, member }, options).text);
  }
  const wanted = survivingSlots(facts);
  const copyOf = (slot: string) => copies.find((copy) => copy["slot_name"] === slot);
  const missing = wanted.filter((slot) => copyOf(slot) === undefined);
  if (missing.length > 0) {
    const remedy = `wait half a minute if it is new; else rex agent --check on ${member} says why, or its server's log`;
    return warning(name, `it has no copy of ${missing.join(", ")}: ${loss}`, remedy);
  }
  const behind = wanted.filter((slot) => copyOf(slot)?.["temporary"] === true);
  if (behind.length === 0) return well(name, `it has a copy of ${wanted.join(", ")}`);
  return warning(
    name,
    `its copy of ${behind.join(", ")} is not usable yet: ${loss}`,
    "let the slot's consumer catch up",
  );
}

/** On a replica that is told to copy slots: all that keeps it from that. */
export async function copyingChecks(
  primary: Entered,
  { major, isInRecovery, settings }: ServerFacts,
  options: PostgresOptions,
): Promise<EngineCheck[]> {
  if (major < FIRST_TO_SYNCHRONISE_SLOTS || !isInRecovery || settings["sync_replication_slots"] !== "on") return [];
  const database = parseWords(settings["primary_conninfo"] ?? "").get("dbname");
  const lacks = (what: string, found: string, remedy: string) =>
    warning(`${what} for copying slots`, `${found}: this replica copies no logical slot`, remedy);
  const checks: EngineCheck[] = [];
  if (!database) checks.push(lacks("dbname", "primary_conninfo has none", `in psql: ${addDatabase(options)}`));
  if (settings["wal_level"] !== "logical")
    checks.push(lacks("wal_level", "it is not logical", settingAtStart("wal_level", "logical")));
  if (!settings["primary_slot_name"]) checks.push(lacks("primary_slot_name", "it is empty", useOwnSlot(options)));
  const target = { ...primary.target, ...(database && { database }) };
  try {
    await new ServerConnection(target).askOnce("SELECT 1", ASK_MS);
  } catch (error) {
    const { isRefusal, text } = remedyFor(error, { ...target, member: primary.name }, options);
    if (isRefusal) checks.push(lacks("login", error instanceof Error ? error.message : String(error), text));
  }
  return checks;
}

/** The agent names the slot only when it repoints its server, which it does not do while that streams. */
function useOwnSlot({ memberSlots, applicationName }: PostgresOptions): string {
  const statement = setting("primary_slot_name", slotOf(applicationName));
  if (memberSlots === true) return statement;
  return `set member_slots = "on" in [server] on every member; then restart the agents; then ${statement}`;
}

/** The server composes the new value, because the present one may hold a password. */
function addDatabase({ database }: PostgresOptions): string {
  const word = ` dbname='${database.replaceAll(/['\\]/g, String.raw`\$&`)}'`.replaceAll("'", "''");
  const statement = `format('ALTER SYSTEM SET primary_conninfo = %L', setting || '${word}')`;
  const lacking = "name = 'primary_conninfo' AND setting !~ '^$|dbname *='";
  return String.raw`SELECT ${statement} FROM pg_settings WHERE ${lacking} \gexec \\ ${RELOAD}`;
}
