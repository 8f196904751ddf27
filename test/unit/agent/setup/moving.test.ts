/** What follows a host to another address, and what passes to the host that replaces it. Spec: HOSTS-3, HOSTS-4 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parseSyncStandbyCount } from "#shared/domain/standby-names.ts";
import { keysToPassOn } from "../../../../agent/member/inherited-config.ts";
import { thisHost } from "../../../../agent/tools/setup/host.ts";
import { inherit } from "../../../../agent/tools/setup/inherit.ts";
import { replaceAddress } from "../../../../agent/tools/setup/new-address.ts";
import { makeTempdir } from "../../../support/harness/tempdir.ts";
import { zAgentKeys } from "#shared/domain/wire/host.ts";

const HOST = thisHost("rex");

function keysOf(text: string) {
  const file = join(makeTempdir(), "agent.toml");
  writeFileSync(file, text);
  return zAgentKeys.parse(keysToPassOn(file));
}

test("when a host's address changes, setup replaces the old address throughout agent.toml, and leaves other addresses unchanged", () => {
  const tables = {
    server: { host: "10.0.0.1" },
    monitoring: { host: "10.0.0.1", port: 9187 },
    connector: { host: "10.0.0.100", tls_names: "10.0.0.1, 10.0.0.11" },
  };
  expect(replaceAddress(tables, "10.0.0.2")).toEqual({
    server: { host: "10.0.0.2" },
    monitoring: { host: "10.0.0.2", port: 9187 },
    connector: { host: "10.0.0.100", tls_names: "10.0.0.2, 10.0.0.11" },
  });
});

test("when the address of a host without a server changes, setup leaves a connector that listens on 127.0.0.1 unchanged", () => {
  const tables = { connector: { host: "127.0.0.1" }, monitoring: { host: "10.0.0.1" } };
  expect(replaceAddress(tables, "10.0.0.2")).toEqual({ ...tables, monitoring: { host: "10.0.0.2" } });
});

test("the configuration that the coordinator keeps for a replacement host contains no token, proxy or command text", () => {
  const keys = keysOf(`token = "secret"\nproxy = "http://u:secret@p"\n[server]\nbackup_tool = "command"
backup_command = "x --password secret"\nbackup_restore_command = "secret"\n[hooks]\non_role_change = "/secret"`);
  expect(JSON.stringify(keys)).not.toContain("secret");
  const { values, tasks } = inherit(HOST, { keys, hasTimer: false });
  expect(values.tables).toEqual({});
  expect(tasks[0]?.lines).toEqual([
    'server.backup_tool = "command"',
    "server.backup_command = ...",
    "server.backup_restore_command = ...",
    "hooks.on_role_change = ...",
  ]);
});

test("a replacement host inherits neither shell commands from the old host's agent.toml nor keys that need a file missing on the new host", () => {
  const keys = {
    "server.clone_command": "true",
    "server.rebuild": "clone",
    "connector.port": 6432,
    "connector.keep_sessions": true,
    "connector.password_file": "/no/such/file",
  };
  expect(inherit(HOST, { keys, hasTimer: false }).values.tables).toEqual({
    server: { rebuild: "clone" },
    connector: { port: 6432 },
  });
});

test.each([
  ["", 0],
  ["a, b", 1],
  ["ANY 2 (a, b)", 2],
  ["2(a,b)", 2],
  ["*", 1],
])("setup reads synchronous_standby_names = '%s' as requiring %i standbys", (names, count) => {
  expect(parseSyncStandbyCount(names)).toBe(count);
});
