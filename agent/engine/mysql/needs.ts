/** The version, variables, statements and plugins that the agent requires of MySQL. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { ServerCheckContext } from "../binlog/check.ts";
import { columnText } from "../binlog/connection/connection.ts";
import type { EngineRequirements } from "../binlog/support.ts";
import { withSubject, type Requirement, warning } from "../requirements.ts";
import { unusableVersion } from "../versions.ts";
import { logStatusSql, resetLogSql } from "./log-end.ts";

const OLDEST_VERSION = "8.0.26";

export const MYSQL_NEEDS: EngineRequirements = {
  engine: "mysql",
  refusal(version) {
    if (!/^\d+\.\d+\.\d+/.test(version) || version.includes("MariaDB"))
      return unusableVersion("mysql", `${version} is not MySQL`);
    if (version.localeCompare(OLDEST_VERSION, "en", { numeric: true }) >= 0) return null;
    return unusableVersion(
      "mysql",
      `${version} is older than ${OLDEST_VERSION}, and lacks log_replica_updates and skip_replica_start`,
    );
  },
  otherReplication: (variables) =>
    variables["group_replication_group_name"] || variables["wsrep_cluster_address"]
      ? "It is set up for Group Replication or Galera, which choose their primaries themselves"
      : null,
  variables: ["gtid_executed", "gtid_owned", "gtid_purged", "server_uuid", "skip_replica_start", "super_read_only"],
  statements: (version) => [
    "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_DELAY = 0",
    "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, RELAY_LOG_POS = 4",
    "SHOW REPLICAS",
    logStatusSql(version),
    resetLogSql(version),
  ],
};

/** The plugin files that the agent loads, and what fails without each. */
const NEEDED_FOR = {
  "mysql_clone.so": "no member can be copied from this server or onto it",
  "semisync_source.so": "it cannot be the primary with synchronous durability",
  "semisync_replica.so": "it cannot acknowledge synchronous commits",
};

export const PLUGIN_REQUIREMENT: Requirement<Pick<ServerCheckContext, "query">> = {
  code: "plugins",
  line: "plugin *",
  must: "`plugin_dir` has the plugins for copies and for synchronous commits.",
  async evaluate({ query }) {
    const [row] = await query("SELECT @@global.plugin_dir AS directory");
    const directory = columnText(row?.["directory"]);
    return Object.entries(NEEDED_FOR)
      .filter(([file]) => !existsSync(join(directory, file)))
      .map(([file, consequence]) =>
        withSubject(file, warning(`it is not in ${directory}, so ${consequence}`, "install the server's plugins")),
      );
  },
};
