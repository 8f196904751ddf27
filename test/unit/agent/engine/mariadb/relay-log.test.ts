/** Where a replica has what it received, and whether a start finds that. */
import { expect, test } from "vitest";
import { checkRelayLog } from "../../../../../agent/engine/mariadb/check.ts";
import { resolveRelayIndex } from "../../../../../agent/engine/binlog/replication/status.ts";
import { parseDefaults } from "../../../../../agent/engine/binlog/server/defaults.ts";

test.each([
  ["/var/log/mysql/relay.index", "relay.000002", "/var/log/mysql/relay.index"],
  ["logs/relay.index", "relay.000002", "/data/logs/relay.index"],
  [null, "mysqld-relay-bin.000002", "/data/mysqld-relay-bin.index"],
  [null, "db1.example.com-relay-bin.000002", "/data/db1.example.com-relay-bin.index"],
  [null, undefined, null],
])("with relay_log_index %j and the current relay log %j, the index file is %j", (named, applied, expected) => {
  const replica = applied === undefined ? undefined : { Relay_Log_File: applied };
  expect(resolveRelayIndex(named, replica, "/data")).toBe(expected);
});

test.each([
  ["", "mysqld-relay-bin.000002", undefined],
  ["", undefined, undefined],
  ["--relay-log=mine", "db1-relay-bin.000002", undefined],
  ["--log-basename=mine", "mine-relay-bin.000002", undefined],
  ["", "db1-relay-bin.000002", undefined],
  ["--relay-log-index=mine", "db1-relay-bin.000002", "write relay_log = db1-relay-bin to the server's option file"],
])(
  "with the options %j and the current relay log %j, the check of the relay log's name advises %j",
  (options, applied, remedy) => {
    const replica = applied === undefined ? undefined : { Relay_Log_File: applied };
    const verdict = checkRelayLog({ defaults: parseDefaults(options), replica });
    expect([verdict.level, verdict.remedy]).toEqual([remedy === undefined ? "ok" : "fail", remedy]);
  },
);
