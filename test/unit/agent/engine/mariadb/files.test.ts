/** What the agent reads of a MariaDB host: option files and passwords. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ConfigError, readConfig } from "../../../../../agent/config/config.ts";
import { readPassword } from "../../../../../agent/engine/binlog/connection/option-file.ts";
import { parseDefaults, startsReadOnly } from "../../../../../agent/engine/binlog/server/defaults.ts";

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-mariadb-files-"));
  writeFileSync(join(directory, "token"), "a-token\n", { mode: 0o600 });
});
afterAll(() => rmSync(directory, { recursive: true }));

function write(name: string, text: string): string {
  const path = join(directory, name);
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

test("each account's password is read from its own section of the password file", () => {
  const file = write("passwords", `[interrex]\npassword = a=b\n[replicator]\n# no\npassword='quoted '\n`);
  expect(readPassword(file, "interrex")).toBe("a=b");
  expect(readPassword(file, "replicator")).toBe("quoted ");
  expect(readPassword(file, "nobody")).toBe("");
  expect(readPassword(null, "interrex")).toBe("");
});

// Spec: OPEN-4
test.each([
  ["--read_only=1 --skip-slave-start", true],
  ["--read-only=ON --skip_slave_start=1", true],
  ["--read-only --skip-slave-start=1 --read-only=0", false],
  ["--read-only=1", false],
  ["", false],
])("whether a MariaDB server with the options %j counts as starting read-only is %s", (options, expected) => {
  const output = `mariadbd would have been started with the following arguments:\n${options} --port=3306\n`;
  expect(startsReadOnly(parseDefaults(output))).toBe(expected);
});

describe("agent.toml", () => {
  const SERVER = `data_directory = "d"\nbin_directory = "b"\nsocket_directory = "s"\nport = 3306\nlog_file = "l"`;
  function read(server: string, connector = "") {
    const head = `dataservice = "alpha"\nhost = "db1"\ncoordinator = "http://127.0.0.1:1"\ntoken_file = "token"\nstate_directory = "state"\n`;
    return readConfig(write("agent.toml", `${head}[server]\n${SERVER}\n${server}\n${connector}`));
  }

  test("has defaults that depend on the engine: the database user is root or postgres, and the connector's protocol is mysql or postgres", () => {
    const config = read(`engine = "mariadb"`, "[connector]\nport = 3307");
    expect(config.server).toMatchObject({ engine: "mariadb", user: "root" });
    expect(config.connector?.protocol).toBe("mysql");
    expect(read("", "[connector]\nport = 3307")).toMatchObject({
      server: { user: "postgres" },
      connector: { protocol: "postgres" },
    });
  });

  test.each([
    [`member_slots = "on"`, /server\.member_slots = "on": not supported for MariaDB: remove it/],
    [`rebuild = "rewind"`, /use "clone"/],
  ])("refuses keys that MariaDB does not support: %s", (server, complaint) => {
    const attempt = () => read(`engine = "mariadb"\n${server}`, "");
    expect(attempt).toThrow(ConfigError);
    expect(attempt).toThrow(complaint);
  });
});
