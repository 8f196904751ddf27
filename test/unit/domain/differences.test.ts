/** Which differences between two servers matter, and which logins a list of rules turns away. Spec: ALIKE-2 */
import { expect, test } from "vitest";
import { compareProfiles, NO_LOCALE } from "#shared/domain/differences.ts";
import { type LoginRule, findRejectedLogins } from "#shared/domain/login-rules.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { ServerProfile } from "#shared/domain/messages.ts";

function rulesOf(text: string): LoginRule[] {
  return text.split(";").flatMap((line) => {
    const [type = "", databases = "", users = "", address = "", method = "", ...options] = line.trim().split(" ");
    return type ? [{ type, databases: databases.split(","), users: users.split(","), address, method, options }] : [];
  });
}

test.each([
  ["host shop app 10.0.0.0/8 md5", "", true],
  ["host shop app 10.0.0.0/8 md5", "host all all all md5", false],
  ["host shop app 10.1.0.0/16 md5", "host shop app 10.0.0.0/8 md5", false],
  ["host shop app 10.0.0.0/8 md5", "host shop app 10.0.0.0/9 md5", true],
  ["host shop app fd00:1::/64 md5", "host shop app fd00::/16 md5", false],
  ["host shop app fd00:1::/64 md5", "host shop app fd00::/32 md5", true],
  ["host shop app ::1/128 md5", "host shop app 0.0.0.0/0 md5", true],
  ["host shop app all md5", "host shop app 0.0.0.0/0 md5; host shop app ::/0 md5", false],
  ["host shop app samenet md5", "host shop app 0.0.0.0/0 md5", false],
  ["host shop app samenet md5", "host shop app 10.0.0.0/8 md5", true],
  ["host shop,crm a,b all md5", "host crm b,a all md5; host shop all all md5", false],
  ["host shop +staff all md5", "host shop anna all md5", true],
  ["host app app all md5", "host sameuser all all md5", false],
  ["host shop app all md5", "hostssl shop app all md5", true],
  ["hostssl shop app all md5", "host shop app all md5", false],
  ["host shop app all trust", "host shop app all md5", true],
  ["host shop app all md5", "host shop app all scram-sha-256", true],
  ["host shop app all scram-sha-256", "host shop app all md5", false],
  ["hostssl shop app all md5", "hostssl shop app all trust clientcert=verify-ca", true],
  ["host shop all all md5", "host all bob all reject; host shop all all md5", true],
  ["host shop all all md5; host all bob all reject", "host all bob all reject; host shop all all md5", true],
  ["host all bob all reject; host shop all all md5", "host shop all all md5", false],
  ["host all all all md5; host shop app all trust", "host all all all md5", false],
])("if the pg_hba.conf rule '%s' is replaced by '%s', some logins are rejected: %s", (before, after, isSo) => {
  expect(findRejectedLogins(rulesOf(before), rulesOf(after), true).length > 0).toBe(isSo);
});

const EMPTY: ServerProfile = { version: "1", key: "k", values: {}, chosen: [], needed: [], rules: [] };

function effects(engine: EngineName, primary: Partial<ServerProfile>, member: Partial<ServerProfile>): string {
  const found = compareProfiles({ engine, primary: { ...EMPTY, ...primary }, member: { ...EMPTY, ...member } });
  return found.map(({ effect }) => effect).join();
}

test.each([
  ["postgres", "timezone", "UTC", "CET", "results"],
  ["postgres", "a_setting_of_a_future_version", "a", "b", "results"],
  ["postgres", "shared_buffers", "1GB", "128MB", "minor"],
  ["postgres", "max_connections", "100", "200", "minor"],
  ["postgres", "max_connections", "200", "100", "results"],
  ["postgres", "ssl", "on", "off", "logins"],
  ["postgres", "ssl", "off", "on", "results"],
  ["postgres", "app.tenant", "hmac:1", null, "results"],
  ["postgres", "extension:postgis", "3.5", null, "results"],
  ["postgres", "extension:postgis", "3.5", "3.6", "minor"],
  ["postgres", "extension:postgis", "3.5", "3.4, which lacks the installed 3.5", "results"],
  [
    "postgres",
    "extension:postgis",
    "3.5, which lacks the installed 2.0",
    "3.6, which lacks the installed 2.0",
    "minor",
  ],
  ["postgres", "collation:de_DE.UTF-8", "2.36", "2.41", "results"],
  ["postgres", "collation:de_DE.UTF-8", "2.36", NO_LOCALE, "logins"],
  ["postgres", "collation:de_DE.UTF-8", "2.36", null, ""],
  ["mariadb", "max_join_size", "1", "2", "results"],
  ["mariadb", "innodb_undo_tablespaces", "0", "3", "minor"],
  ["mariadb", "require_secure_transport", "OFF", "ON", "logins"],
  ["mariadb", "tls_version", "TLSv1.2,TLSv1.3", "TLSv1.3", "logins"],
  ["mysql", "plugin:audit_log", "loaded", null, "results"],
  ["mysql", "audit_log_policy", "ALL", null, ""],
] as const)(
  "on %s, the difference between %s = %s on the primary and %s on a member is classed as '%s'",
  (engine, name, first, second, effect) => {
    const having = (value: string | null) => ({ values: value === null ? {} : { [name]: value } });
    expect(effects(engine, having(first), having(second))).toBe(effect);
  },
);

test("between server versions, a different default or plugin is a minor difference, unless the user set that value or logins need the plugin", () => {
  const plugin = "plugin:mysql_native_password";
  const old = { values: { sql_mode: "A", removed: "1", [plugin]: "loaded" } };
  const upgraded = { version: "2", values: { sql_mode: "B", added: "1" } };
  expect(effects("mysql", old, upgraded)).toBe("minor");
  expect(effects("mysql", { ...old, chosen: ["sql_mode"], needed: [plugin] }, upgraded)).toBe("logins,results");
});

test("a pg_ident.conf line that is missing on a member counts as breaking logins only if a pg_hba.conf rule uses that line's map", () => {
  const values = { "ident:people CN=anna app": "" };
  const rules = rulesOf("hostssl all all all cert map=people");
  expect([effects("postgres", { values, rules }, { rules }), effects("postgres", { values }, {})]).toEqual([
    "logins",
    "minor",
  ]);
});

test("pg_hba.conf rules for the Unix socket or for replication that are missing on a member count as a minor difference from the primary", () => {
  const rules = rulesOf("local all app  md5; host replication barman 10.0.0.9/32 md5");
  expect(effects("postgres", { rules }, {})).toBe("minor,minor");
});
