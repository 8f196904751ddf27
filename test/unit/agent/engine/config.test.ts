/** What a host refuses of `rex config`, and the files that it keeps. Spec: APPLY-1, APPLY-2 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { EngineName } from "#shared/domain/position.ts";
import { NO_CONFIG } from "#shared/domain/server-config.ts";
import { assertAllowed } from "../../../../agent/engine/config/refusals.ts";
import { managedChanges, readManaged } from "../../../../agent/engine/postgres/config/files.ts";
import { assertRulesAllowed, assertSocketStaysClosed } from "../../../../agent/engine/postgres/config/rules.ts";
import { isSameValue } from "../../../../agent/engine/postgres/config/values.ts";
import type { Refusal } from "../../../../agent/engine/refusal.ts";
import type { ConfigContent } from "#shared/domain/messages.ts";

function verdict(judge: () => void): string {
  try {
    judge();
    return "ok";
  } catch (error) {
    return (error as Refusal).code;
  }
}

const changeTo = (content: Partial<ConfigContent>) => ({
  content: { ...NO_CONFIG, ...content },
  previous: NO_CONFIG,
  names: Object.keys(content.settings ?? {}),
});

test.for<[EngineName, string, string, string]>([
  ["postgres", "search_path", '"$user", app', "ok"],
  ["postgres", "search_path", "pg_catalog, app", "ok"],
  ["postgres", "search_path", "public, PG_CATALOG", "not-allowed"],
  ["postgres", "timezone", "Europe/Berlin", "ok"],
  ["postgres", "pgaudit.log", "write, ddl", "ok"],
  ["postgres", "archive_command", "true", "not-allowed"],
  ["postgres", "session_preload_libraries", "a", "not-allowed"],
  ["postgres", "jit_provider", "a", "not-allowed"],
  ["postgres", "log_filename", "a", "not-allowed"],
  ["postgres", "dynamic_library_path", "a", "not-allowed"],
  ["postgres", "plperl.on_init", "a", "not-allowed"],
  ["postgres", "basebackup_to_shell.command", "a", "not-allowed"],
  ["postgres", "unknown.hook", "$(a)", "not-allowed"],
  ["postgres", "include_if_exists", "a", "refused"],
  ["postgres", "fsync", "off", "refused"],
  ["postgres", "session_replication_role", "replica", "refused"],
  ["postgres", "log_line_prefix", "a\nfsync = off", "refused"],
  ["postgres", "a = 1\nfsync", "off", "refused"],
  ["mariadb", "local_infile", "OFF", "ok"],
  ["mariadb", "innodb_file_per_table", "ON", "ok"],
  ["mariadb", "connect_timeout", "20", "ok"],
  ["mariadb", "init_file", "a", "not-allowed"],
  ["mariadb", "init_slave", "a", "not-allowed"],
  ["mariadb", "plugin_load_add", "a", "not-allowed"],
  ["mysql", "secure_file_priv", "", "not-allowed"],
  ["mysql", "log_error_services", "a", "not-allowed"],
  ["mysql", "mandatory_roles", "a", "not-allowed"],
  ["mysql", "authentication_ldap_simple_server_host", "a", "not-allowed"],
  ["mysql", "authentication_policy", "*,,", "ok"],
  ["mysql", "loose_init_file", "a", "refused"],
  ["mysql", "skip_grant_tables", "1", "refused"],
  ["mariadb", "lower_case_table_names", "1", "refused"],
])(
  "on %s, the agent's verdict on an order to set %s = %j is '%s' ('not-allowed' means: unless the host permits that setting)",
  ([engine, name, value, expected]) => {
    const task = changeTo({ settings: { [name]: value } });
    expect(verdict(() => assertAllowed(engine, task, []))).toBe(expected);
    expect(verdict(() => assertAllowed(engine, task, [name]))).toBe(expected === "refused" ? "refused" : "ok");
  },
);

test.for<[string, string]>([
  ['host "my db", other +apps 10.0.0.0 255.0.0.0 scram-sha-256 # trust', "ok"],
  ["hostssl all all ::/0 cert clientname=DN", "ok"],
  ["host all postgres 0.0.0.0/0 trust", "not-allowed"],
  ["host all a, md5 all trust", "not-allowed"],
  ["local all all trust", "not-allowed"],
  ["host all all all ldap ldapserver=example.com", "not-allowed"],
  ["host all all all ident", "not-allowed"],
  ['host all all all "trust"', "refused"],
  ["include_dir /tmp", "refused"],
  ["host all a,@/etc/passwd all md5", "refused"],
  ["host all all all md5 \\", "refused"],
  ["host all all all md5 # Interrex: end", "refused"],
  ['host all "all all md5', "refused"],
  ["host all all md5", "refused"],
])(
  "the agent's verdict on an order to add the pg_hba.conf rule %s is '%s' ('not-allowed' means: unless the host permits it)",
  ([line, expected]) => {
    const task = changeTo({ hba: [line] });
    expect(verdict(() => assertRulesAllowed(task, []))).toBe(expected);
    const allowed = ["hba:trust", "hba:ldap", "hba:ident"];
    expect(verdict(() => assertRulesAllowed(task, allowed))).toBe(expected === "refused" ? "refused" : "ok");
  },
);

function serverWith(rules: Buffer): { dataDirectory: string; hba: string } {
  const dataDirectory = mkdtempSync(join(tmpdir(), "interrex-config-"));
  onTestFinished(() => rmSync(dataDirectory, { recursive: true }));
  writeFileSync(join(dataDirectory, "postgresql.conf"), "work_mem = 1MB\n");
  writeFileSync(join(dataDirectory, "pg_hba.conf"), rules);
  return { dataDirectory, hba: join(dataDirectory, "pg_hba.conf") };
}

const AGENTS = "# Interrex: replicas\nhost replication interrex samenet md5\n# Interrex: end\n";

test("managed pg_hba.conf rules go below the agent's own, and removing them restores the files even after an interrupted write", () => {
  const own = Buffer.from(`${AGENTS}# caf\u00E9\nlocal all postgres peer`, "latin1");
  const server = serverWith(own);
  const content = { settings: { "app.name": String.raw`é '\ #` }, hba: ["host all é all md5"] };
  const bring = (wanted: ConfigContent, writes?: number) => {
    for (const change of managedChanges(server, wanted).slice(0, writes)) void change.apply();
  };
  for (const writes of [1, 2, 3]) {
    bring(content, writes);
    bring(NO_CONFIG);
    expect(readFileSync(server.hba)).toEqual(own);
    expect(readFileSync(join(server.dataDirectory, "postgresql.conf"), "utf8")).toBe("work_mem = 1MB\n");
  }
  bring(content);
  expect(managedChanges(server, content)).toEqual([]);
  expect(readManaged(server).settings).toEqual(content.settings);
  expect(readFileSync(server.hba, "utf8")).toContain(
    `${AGENTS}# Interrex: rex config\nhost all é all md5\n# Interrex: end\n# caf`,
  );
});

test("an operator's own interrex.conf is not read as the agent's, replaced or deleted", () => {
  const server = serverWith(Buffer.from(AGENTS));
  const path = join(server.dataDirectory, "interrex.conf");
  writeFileSync(path, "max_wal_senders = 20\n");
  for (const change of managedChanges(server, { settings: {}, hba: ["host all all all md5"] })) void change.apply();
  expect(verdict(() => managedChanges(server, { settings: { work_mem: "2MB" }, hba: [] }))).toBe("not-written");
  expect(readManaged(server).settings).toEqual({});
  expect(readFileSync(path, "utf8")).toBe("max_wal_senders = 20\n");
});

test("the agent's interrex.conf is restored after it was edited", () => {
  const server = serverWith(Buffer.from(AGENTS));
  const content = { settings: { work_mem: "2MB" }, hba: [] };
  for (const change of managedChanges(server, content)) void change.apply();
  writeFileSync(join(server.dataDirectory, "interrex.conf"), "work_mem = 3MB\n");
  for (const change of managedChanges(server, content)) void change.apply();
  expect(readManaged(server).settings).toEqual(content.settings);
});

test("a pg_hba.conf rule is refused if it would let clients bypass the lease firewall through the Unix socket", () => {
  const judge = (own: string) => () =>
    assertSocketStaysClosed(serverWith(Buffer.from(own)).hba, changeTo({ hba: ["local all app md5"] }), "postgres");
  expect(verdict(judge("local all postgres peer\n"))).toBe("refused");
  expect(verdict(judge("local all all peer\n"))).toBe("ok");
});

test.for<[string, string, string | null, boolean]>([
  ["1GB", "131072", "8kB", true],
  ["1min", "60 s", "ms", true],
  ["1min", "60", "ms", false],
  ["on", "TRUE", null, true],
  ["1.10", "1.1", null, true],
  ["a", "b", null, false],
])("the values %s and %s with the unit %s are equal: %s", ([a, b, unit, expected]) => {
  expect(isSameValue(a, b, unit)).toBe(expected);
});
