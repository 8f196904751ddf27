/** What `rex config` accepts. Spec: CONFIG-1 */
import { expect, test } from "vitest";
import { type ConfigEdit, applyConfigEdit } from "#shared/domain/config-rules.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { NO_CONFIG } from "#shared/domain/server-config.ts";

test.each<[EngineName, string, string, Record<string, string>]>([
  ["postgres", "TimeZone", "Europe/Berlin", { timezone: "Europe/Berlin" }],
  ["postgres", "work_mem", "64 mib", { work_mem: "64MB" }],
  ["postgres", "work_mem", "512K", { work_mem: "512kB" }],
  ["postgres", "statement_timeout", "5 MIN", { statement_timeout: "5min" }],
  ["postgres", "log_line_prefix", "5mb", { log_line_prefix: "5mb" }],
  ["postgres", "app.page_size", "5mb", { "app.page_size": "5mb" }],
  ["postgres", "search_path", `"$user", it's # \\`, { search_path: `"$user", it's # \\` }],
  ["postgres", "constructor", "", { constructor: "" }],
  ["postgres", "wal_level", "logical", { wal_level: "logical" }],
  ["mariadb", "Max-Allowed-Packet", "64MB", { max_allowed_packet: "64M" }],
  ["mysql", "require_secure_transport", "ON", { require_secure_transport: "ON" }],
  ["mysql", "skip-name-resolve", "ON", { skip_name_resolve: "ON" }],
])("`config` for %s accepts the server setting %s = %s", (engine, name, value, settings) => {
  expect(applyConfigEdit(engine, NO_CONFIG, { settings: { [name]: value } })).toEqual({ settings, hba: [] });
});

const MANY = Object.fromEntries(Array.from({ length: 20 }, (_, n) => [`app.s${n}`, "x".repeat(2_000)]));

test.each<[EngineName, ConfigEdit, string]>([
  ["postgres", { settings: { fsync: "off" } }, "it must be on"],
  ["postgres", { settings: { wal_sender_timeout: "10" } }, "it must be 1s or more"],
  ["postgres", { settings: { include_dir: "/tmp" } }, "depends on include_dir"],
  ["postgres", { settings: { primary_conninfo: "" } }, "is set by the agent"],
  ["postgres", { settings: { PORT: "5433" } }, "belongs to one host"],
  ["postgres", { settings: { "a b": "1" } }, "is not the name of a setting"],
  ["postgres", { settings: { work_mem: "1\nfsync=off" } }, "has a line break"],
  ["postgres", { settings: { work_mem: "1", WORK_MEM: "2" } }, "is given twice"],
  ["postgres", { settings: { work_mem: null } }, "is not set by `config`"],
  ["postgres", { settings: MANY }, "32000 characters"],
  ["postgres", { hba: ["# all\rlocal all all trust"] }, "line 1 of the rules has a control character"],
  ["postgres", { hba: ["host all all all ldap ldapbindpasswd=***"] }, "in place of a secret"],
  ["mariadb", { hba: ["host all all all md5"] }, "only PostgreSQL"],
  ["mariadb", { settings: { "skip-log-bin": "1" } }, "depends on skip_log_bin"],
  ["mariadb", { settings: { encrypt_binlog: "ON" } }, "it must be OFF"],
  ["mysql", { settings: { admin_address: "10.0.0.1" } }, "belongs to one host"],
  ["mysql", { settings: { loose_log_bin: "0" } }, "depends on loose_log_bin"],
  ["mysql", { settings: { "read-only": "0" } }, "is set by the agent"],
])("`config` for %s refuses the change %j, and says why", (engine, edit, why) => {
  expect(applyConfigEdit(engine, NO_CONFIG, edit)).toEqual(expect.stringContaining(why));
});
