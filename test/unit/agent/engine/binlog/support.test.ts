/** Which MariaDB and MySQL are used, by the versions and variables that real builds print. Spec: FOUND-7 */
import { expect, test } from "vitest";
import { formatReplicaTlsLines } from "../../../../../agent/engine/binlog/replication/tls-clause.ts";
import { evaluateVariables, evaluateVersion } from "../../../../../agent/engine/binlog/support.ts";
import { MARIADB_NEEDS } from "../../../../../agent/engine/mariadb/needs.ts";
import { MYSQL_NEEDS } from "../../../../../agent/engine/mysql/needs.ts";

test.each([
  ["10.5.22-MariaDB", "fail"],
  ["10.6.12-7-MariaDB-enterprise-log", "fail"],
  ["10.11.14-MariaDB-0+deb12u2-log", "ok"],
  ["11.4.5-MariaDB-ubu2404", "warning"],
  ["11.8.9-MariaDB-0+deb13u1 from Debian-log", "ok"],
  ["12.0.2-MariaDB", "warning"],
  ["8.4.2", "fail"],
  ["26.7.0", "fail"],
])("the check of the MariaDB version %s gives the result %s", (version, level) => {
  expect(evaluateVersion(MARIADB_NEEDS, version).level).toBe(level);
});

test("the version check refuses Ubuntu 22.04's MariaDB 10.6 as too old, and advises MariaDB 10.11", () => {
  expect(evaluateVariables(MARIADB_NEEDS, { version: "10.6.22-MariaDB-0ubuntu0.22.04.1" })).toMatchObject({
    found: expect.stringContaining("is too old"),
    remedy: expect.stringContaining("use MariaDB 10.11"),
  });
});

test.each([
  ["5.7.44-log", "fail"],
  ["8.0.4", "fail"],
  ["8.0.25", "fail"],
  ["8.0.26", "ok"],
  ["8.0.33-0ubuntu0.22.04.1", "ok"],
  ["8.3.0", "warning"],
  ["8.4.2-commercial", "ok"],
  ["9.1.0", "warning"],
  ["26.7.0", "warning"],
  ["26.10.0", "warning"],
  ["10.11.6-MariaDB", "fail"],
])("the check of the MySQL version %s gives the result %s", (version, level) => {
  expect(evaluateVersion(MYSQL_NEEDS, version).level).toBe(level);
});

test("Percona Server gets a warning as untested, even with the version number of a tested MySQL", () => {
  expect(evaluateVersion(MYSQL_NEEDS, "8.4.3-3", "Percona Server (GPL), Release '3'")).toMatchObject({
    level: "warning",
    found: expect.stringContaining("Percona Server 8.4.3-3"),
  });
});

test.each([
  [MARIADB_NEEDS, { version: "11.8.3-MariaDB", wsrep_on: "ON" }, "Galera"],
  [MARIADB_NEEDS, { version: "12.3.2-MariaDB", binlog_storage_engine: "InnoDB" }, "binlog_storage_engine"],
  [MARIADB_NEEDS, { version: "14.0.1-MariaDB", read_only: "OFF" }, "lacks the variable server_id,"],
  [MYSQL_NEEDS, { version: "8.4.2", group_replication_group_name: "8a94f357" }, "Group Replication"],
  [MYSQL_NEEDS, { version: "8.4.3-3.1", wsrep_cluster_address: "gcomm://" }, "Galera"],
])(
  "a MariaDB or MySQL server with an unsupported feature, such as Galera, fails the check, which names the reason (case %#)",
  (needs, variables, reason) => {
    expect(evaluateVariables(needs, variables)).toMatchObject({
      level: "fail",
      found: expect.stringContaining(reason),
    });
  },
);

test.each([
  ["10.11.14-MariaDB", "Yes", 2],
  ["12.0.2-MariaDB", "Yes", 0],
  ["8.4.2", "No", 0],
  ["9.7.4-2", "No", 0],
  ["26.7.0", "Yes", 2],
])(
  "a replica's TLS options are written only where they differ from what the agent chooses, with server version %s",
  (version, verifies, lines) => {
    const replica = { Master_SSL_Allowed: "Yes", Master_SSL_Verify_Server_Cert: verifies };
    expect(formatReplicaTlsLines(replica, version)).toHaveLength(lines);
  },
);
