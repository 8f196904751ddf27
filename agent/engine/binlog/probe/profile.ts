/** Reads the configuration of a MariaDB or MySQL server, so that members can be compared. Spec: ALIKE-1 */
import { isCommonSetting } from "#shared/domain/host-settings.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { RawProfile } from "../../raw-profile.ts";
import { isServerError, type Row, type ServerConnection } from "../connection/connection.ts";

type Pairs = [name: string, value: string][];

/** The agent loads or disables these plugins itself, so they may differ on a server that it did not start. */
const AGENTS_PLUGINS = /^(?:rpl_semi_sync_|clone$|mysqlx)/;

const CHOSEN_SQL = {
  mariadb: `SELECT variable_name, '' FROM information_schema.system_variables
    WHERE global_value_origin IN ('CONFIG', 'COMMAND-LINE', 'SQL')`,
  mysql: "SELECT variable_name, '' FROM performance_schema.variables_info WHERE variable_source <> 'COMPILED'",
};

/** Unix times of noon on a day in January and on a day in July. */
const SEASONS = [1_736_942_400, 1_752_580_800];

/** Throws if the server does not respond within `ms`. */
export async function readProfile(connection: ServerConnection, engine: EngineName, ms: number): Promise<RawProfile> {
  const deadline = new Deadline(ms);
  const queryPairs = async (sql: string): Promise<Pairs> =>
    (await connection.query(sql, deadline.remainingMs)).map(toPair);
  const queryIfAllowed = (sql: string) =>
    queryPairs(sql).catch((error: unknown) => (isServerError(error) ? [] : Promise.reject(error)));
  const isMysql = engine === "mysql";
  const all = new Map(await queryPairs("SHOW GLOBAL VARIABLES"));
  const status = new Map(
    await queryPairs("SHOW GLOBAL STATUS WHERE variable_name IN ('Threads_connected', 'Ssl_server_not_after')"),
  );
  const plugins = (
    await queryPairs(
      "SELECT plugin_name, plugin_library FROM information_schema.plugins WHERE plugin_status = 'ACTIVE'",
    )
  ).filter(([name]) => !AGENTS_PLUGINS.test(name));
  const components = isMysql ? await queryIfAllowed("SELECT component_urn, '' FROM mysql.component") : [];
  const loaded: Pairs = [
    ...plugins.map(([name, library]): Pairs[0] => [`plugin:${name}`, library]),
    ...components.map(([urn]): Pairs[0] => [`component:${urn.replace("file://", "")}`, urn]),
  ];
  const values = new Map([...all].filter(([name]) => isCommonSetting(engine, name) && !isAlias(name, all)));
  for (const [name] of loaded) values.set(name, "loaded");
  values.set("ssl", all.get("have_ssl") === "YES" || status.get("ssl_server_not_after") ? "ON" : "OFF");
  values.delete("system_time_zone");
  if (all.get("time_zone") === "SYSTEM") values.set("system_time_zone", await describeSystemZone(queryPairs));
  const chosen = [
    ...(await queryIfAllowed(CHOSEN_SQL[isMysql ? "mysql" : "mariadb"])),
    ...loaded.filter(([, file]) => file),
  ];
  const needed = await queryIfAllowed(
    `SELECT DISTINCT plugin, '' FROM mysql.user${isMysql ? " WHERE account_locked = 'N'" : ""}`,
  );
  return {
    engine,
    version: /^[\d.]+/.exec(all.get("version") ?? "")?.[0] ?? "",
    values,
    chosen: ["system_time_zone", ...chosen.map(([name]) => name)],
    needed: needed.map(([name]) => `plugin:${name}`),
    rules: [],
    sessions: Number(status.get("threads_connected")) || 0,
  };
}

function toPair(row: Row): Pairs[0] {
  const [name, value] = Object.values(row) as (string | Buffer | null)[];
  return [String(name).toLowerCase(), String(value ?? "")];
}

/** MySQL also lists many variables under their old names, with `slave` and `master`. */
function isAlias(name: string, all: ReadonlyMap<string, string>): boolean {
  const newName = name.replace("slave", "replica").replace("master", "source");
  return newName !== name && all.has(newName);
}

/**
 * Describes the system time zone by its UTC offsets. `system_time_zone` is an abbreviation that depends on the season
 * in which the server was started.
 */
async function describeSystemZone(queryPairs: (sql: string) => Promise<Pairs>): Promise<string> {
  await queryPairs("SET SESSION time_zone = 'SYSTEM'");
  const offsets = SEASONS.map(
    (at, index) =>
      `TIME_FORMAT(TIMEDIFF(FROM_UNIXTIME(${at}), '1970-01-01' + INTERVAL ${at} SECOND), '%H:%i') AS s${index}`,
  );
  const [[winter, summer] = ["", ""]] = await queryPairs(`SELECT ${offsets.join(", ")}`);
  const text = (offset: string) => `UTC${offset.startsWith("-") ? "" : "+"}${offset}`;
  return winter === summer ? text(winter) : `${text(winter)} in January, ${text(summer)} in July`;
}
