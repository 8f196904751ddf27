/** Collects the facts about a server that a recovery of its backup on another host needs. */
import { basename } from "node:path";
import type { BackupServerFacts } from "../driver.ts";
import { columnText, type QueryFn } from "../../engine/binlog/connection/connection.ts";
import type { Dialect } from "../../engine/binlog/dialect.ts";

const LAYOUT_VARIABLES = /^(?:innodb_page_size|innodb_data_file_path|lower_case_table_names|aria_block_size)$/;
/**
 * The encryption settings are listed one by one, because other variables of these plugins hold passwords and tokens.
 */
const ENCRYPTION_VARIABLES =
  /^(?:file_key_management_(?:filename|encryption_algorithm|digest|use_pbkdf2)|innodb_encrypt_(?:log|tables)|keyring_(?:encrypted_)?file_data)$/;

/** Lists the plugins without which some table might be unreadable. */
const PLUGINS_SQL = `SELECT plugin_name AS name, plugin_type AS type, plugin_library AS file FROM information_schema.plugins
  WHERE plugin_status = 'ACTIVE' AND plugin_library IS NOT NULL
    AND (plugin_type IN ('ENCRYPTION', 'KEYRING', 'STORAGE ENGINE', 'DATA TYPE', 'FTPARSER') OR plugin_name LIKE 'provider%')`;
const COMPONENT_SQL =
  "SELECT status_value AS name FROM performance_schema.keyring_component_status WHERE status_key = 'Component_name'";

/**
 * Reads the server's version, identity, plugins and settings for the manifest. It runs before the backup begins, so on
 * MySQL the backup contains all of `gtids`. On MariaDB `gtids` is null, because the backup tool records the position.
 */
export async function describeServer(query: QueryFn, engine: Dialect["engine"]): Promise<BackupServerFacts> {
  const isMysql = engine === "mysql";
  const [service = {}] = await query(
    `SELECT CAST(id AS CHAR) AS id, @@version AS version${isMysql ? ", @@global.gtid_executed AS gtids" : ""} FROM interrex.service`,
  );
  const plugins = await query(PLUGINS_SQL);
  const components = isMysql ? await query(COMPONENT_SQL).catch(() => []) : [];
  const loadOptions = plugins.map(
    ({ type, file }) => `--${type === "KEYRING" ? "early-plugin-load" : "plugin-load-add"}=${columnText(file)}`,
  );
  const settings = (await query("SHOW GLOBAL VARIABLES")).flatMap((row) =>
    toServerOption(columnText(row["Variable_name"]), columnText(row["Value"])),
  );
  const keyPlugins = plugins.filter(({ type }) => type === "KEYRING" || type === "ENCRYPTION");
  return {
    version: columnText(service["version"]) || null,
    systemId: columnText(service["id"]) || null,
    gtids: isMysql && "gtids" in service ? columnText(service["gtids"]).replaceAll(/\s/g, "") : null,
    serverOptions: [...new Set(loadOptions), ...settings],
    keyPlugins: [...keyPlugins, ...components].map(({ name }) => columnText(name)),
  };
}

function toServerOption(name: string, value: string): string[] {
  const isKeysFile = name === "file_key_management_filekey" && value.startsWith("FILE:");
  if (
    !LAYOUT_VARIABLES.test(name) &&
    !isKeysFile &&
    !(ENCRYPTION_VARIABLES.test(name) && value !== "" && value !== "OFF")
  )
    return [];
  // The directories are removed from `innodb_data_file_path`. A backup has these files in its own directory, and the
  // full paths would point to those of the running server.
  const portableValue =
    name === "innodb_data_file_path"
      ? value
          .split(";")
          .map((file) => basename(file))
          .join(";")
      : value;
  return [`--${name.replaceAll("_", "-")}=${portableValue}`];
}
