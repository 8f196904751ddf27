/** The version, variables and statements that the agent requires of MariaDB. */
import { isEnabled } from "../binlog/connection/connection.ts";
import type { EngineRequirements } from "../binlog/support.ts";
import { unusableVersion } from "../versions.ts";

const OLDEST_VERSION = "10.11";

export const MARIADB_NEEDS: EngineRequirements = {
  engine: "mariadb",
  refusal(version) {
    if (!version.includes("MariaDB")) return unusableVersion("mariadb", `${version} is not MariaDB`);
    if (version.localeCompare(OLDEST_VERSION, "en", { numeric: true }) >= 0) return null;
    return unusableVersion(
      "mariadb",
      `${version} is too old: before ${OLDEST_VERSION} every account with SUPER writes on a replica`,
    );
  },
  otherReplication(variables) {
    if (isEnabled(variables["wsrep_on"]))
      return "It belongs to a Galera cluster, which has several primaries and no failover";
    if (/innodb/i.test(variables["binlog_storage_engine"] ?? ""))
      return "It keeps its binary log in InnoDB (binlog_storage_engine), where the agent cannot read it";
    return null;
  },
  variables: [
    "gtid_binlog_pos",
    "gtid_binlog_state",
    "gtid_domain_id",
    "gtid_slave_pos",
    "rpl_semi_sync_master_enabled",
    "rpl_semi_sync_master_timeout",
    "rpl_semi_sync_master_wait_no_slave",
    "rpl_semi_sync_master_wait_point",
    "rpl_semi_sync_slave_enabled",
  ],
  statements: () => [
    "CHANGE MASTER TO master_use_gtid = slave_pos, master_delay = 0",
    "CHANGE MASTER TO master_use_gtid = no, relay_log_pos = 4",
    "START SLAVE",
    "STOP SLAVE",
    "RESET MASTER",
    "SHOW ALL SLAVES STATUS",
    "SHOW MASTER STATUS",
    "SHOW SLAVE HOSTS",
  ],
};
