/** What setup writes: a configuration that the agent reads, and units that systemd understands. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "smol-toml";
import { afterEach, describe, expect, test } from "vitest";
import { readConfig } from "../../../../agent/config/config.ts";
import {
  diffConfig,
  renderConfig,
  toConfigValues,
  type ConfigValues,
} from "../../../../agent/tools/setup/config-text.ts";
import {
  listUnusedAgentFiles,
  restoreSettings,
  withoutPasswords,
} from "../../../../agent/tools/setup/postgres/remove.ts";
import * as units from "../../../../agent/tools/setup/units.ts";
import { COORDINATOR_UNIT, coordinatorUnit } from "../../../../selfhost/setup/unit.ts";
import { applyManagedSettings } from "../../../../agent/engine/postgres/files/configuration.ts";
import { REX } from "../../../support/harness/rex.ts";
import { rulesAdmitOnly } from "../../../../agent/engine/postgres/files/socket-rules.ts";
import { withBlock, withoutBlock } from "../../../../agent/os/file-blocks.ts";
import { fileHost, type FileHost } from "./fixtures.ts";

let host: FileHost | null = null;
afterEach(() => {
  host?.remove();
  host = null;
});

const ANALYZE = "/usr/bin/systemd-analyze";
const CLONE = 'pg_basebackup -h "$INTERREX_SOURCE_HOST" -D "$INTERREX_TARGET_DIRECTORY"';

function values(files: FileHost): ConfigValues {
  return {
    top: {
      dataservice: "alpha",
      host: "db1",
      coordinator: "https://interrex.example.com",
      token_file: join(files.configuration, "token"),
      state_directory: files.state,
    },
    tables: {
      server: {
        data_directory: "/srv/it's data",
        bin_directory: "/usr/lib/postgresql/15/bin",
        socket_directory: "/var/run/postgresql",
        port: 5432,
        log_file: "/var/log/a\\b.log",
        rebuild: "clone",
        clone_command: CLONE,
      },
    },
  };
}

describe("agent.toml", () => {
  test("has a comment on each key, and is read back with the same values", () => {
    const files = (host = fileHost());
    mkdirSync(files.configuration, { recursive: true });
    writeFileSync(join(files.configuration, "token"), "a-token\n", { mode: 0o600 });
    const [path, text] = [join(files.configuration, "agent.toml"), renderConfig(values(files))];
    writeFileSync(path, text);
    expect(readConfig(path)).toMatchObject({
      dataservice: "alpha",
      server: { data_directory: "/srv/it's data", log_file: "/var/log/a\\b.log", clone_command: CLONE },
    });
    const lines = text.split("\n");
    const silent = lines.filter((line, index) => /^\w+ = /.test(line) && !lines[index - 1]?.startsWith("# "));
    expect(silent).toEqual([]);
  });

  test("keeps keys that an operator has added, and a change is listed by its key", () => {
    const files = (host = fileHost());
    const before = toConfigValues(parse(`log_level = "debug"\n${renderConfig(values(files))}member_slots = "off"\n`));
    expect(before.top["log_level"]).toBe("debug");
    expect(before.tables["server"]?.["member_slots"]).toBe("off");
    const after = { ...before, tables: { server: { ...before.tables["server"], port: 5433 } } };
    expect(diffConfig(before, after)).toEqual(["server.port: 5432 becomes 5433"]);
    expect(diffConfig(before, before)).toEqual([]);
  });
});

describe("the systemd units that setup writes", () => {
  test.skipIf(!existsSync(ANALYZE))("are understood by systemd, also with odd names", () => {
    const files = (host = fileHost({}, { node: process.execPath, rex: REX }));
    const facts = {
      dataservice: "alpha",
      host: "db1",
      stateDirectory: "/var/lib/interrex",
      dataDirectory: "/srv/100% mine/data",
    };
    const texts = {
      [units.AGENT_UNIT]: units.agentUnit(files, facts),
      [units.SHUTDOWN_UNIT]: units.shutdownUnit(files, facts),
      "server.service": units.serverDropIn(files, { title: "PostgreSQL", canReload: true }),
      [units.TAKEOVER_PATH]: units.takeoverPath(facts),
      [units.TAKEOVER_UNIT]: units.takeoverUnit(files),
      [COORDINATOR_UNIT]: coordinatorUnit(files, { port: 443, host: "127.0.0.1" }),
    };
    mkdirSync(files.units, { recursive: true });
    const paths = Object.entries(texts).map(([name, text]) => {
      writeFileSync(join(files.units, name), text);
      return join(files.units, name);
    });
    const { stdout, stderr, status } = spawnSync(ANALYZE, ["verify", "--man=no", ...paths], { encoding: "utf8" });
    expect({ stdout, stderr, status }).toEqual({ stdout: "", stderr: "", status: 0 });
  });

  test("let server and guardian outlive the agent", () => {
    const files = (host = fileHost());
    const text = units.agentUnit(files, {
      dataservice: "alpha",
      host: "app1",
      stateDirectory: "/s",
      dataDirectory: null,
    });
    for (const line of ["KillMode=process", "OOMPolicy=continue", "Restart=always"])
      expect(text).toContain(`\n${line}\n`);
    expect(text).toContain(`agent --config ${files.configuration}/agent.toml`);
  });
});

describe("a server's settings after the agent is removed", () => {
  const own = [
    { name: "work_mem", value: "64MB" },
    { name: "restart_after_crash", value: "on" },
    { name: "restore_command", value: "cp /archive/%f %p" },
  ];
  const conninfo = { name: "primary_conninfo", value: "host=db2" };

  test("are the same as before setup, apart from their order", () => {
    const ours = applyManagedSettings(own, { kind: "none" });
    expect(restoreSettings(ours, own, true)).toEqual(expect.arrayContaining(own));
    expect(restoreSettings(ours, own, true)).toHaveLength(own.length);
  });

  test("keep a replica's primary_conninfo, and include the restore_command that the agent had suspended", () => {
    const ours = [
      ...applyManagedSettings(own, { kind: "frozen" }).filter(({ name }) => name !== conninfo.name),
      conninfo,
    ];
    const after = restoreSettings(ours, [], false);
    expect(after).toContainEqual(conninfo);
    expect(after).toContainEqual(own[2]);
    expect(after.filter(({ name }) => name.startsWith("interrex."))).toEqual([]);
  });

  test("need none of the agent's files, except a password file that a replica still uses", () => {
    const needed = { name: "primary_conninfo", value: "host=db2 passfile=/data/interrex.passwords.conf" };
    expect(listUnusedAgentFiles([conninfo])).toEqual([
      "interrex.upstream.conf",
      "interrex.slots.conf",
      "interrex.passwords.conf",
    ]);
    expect(listUnusedAgentFiles([needed])).toEqual(["interrex.upstream.conf", "interrex.slots.conf"]);
  });
});

test.each([
  ["host=a password=s3cret user=r", "host=a password=*** user=r"],
  [String.raw`password = 'two \' words' sslpassword=k`, "password = *** sslpassword=***"],
  ["postgresql://r:s3cret@a/db", "postgresql://r:***@a/db"],
])("the agent's removal masks the passwords when it prints the connection string %s", (conninfo, shown) => {
  expect(withoutPasswords(conninfo)).toBe(shown);
});

test("setup writes its marked block into an operator's file once, and later updates it in place", () => {
  const block = { title: "rules", lines: ["a"], place: "first" } as const;
  const moved = `mine\n${withBlock("theirs", block)}`;
  expect(withBlock(moved, block)).toBe(moved);
  expect(withBlock(moved, { ...block, lines: ["b"] })).toBe("mine\n# Interrex: rules\nb\n# Interrex: end\ntheirs");
  expect(withBlock("theirs", { ...block, place: "last" })).toBe("theirs\n# Interrex: rules\na\n# Interrex: end\n");
});

test("if setup's block in a file has lost its end marker, an update removes neither the operator's lines nor another block", () => {
  const block = { title: "rules", lines: ["a"], place: "last" } as const;
  const open = "# Interrex: rules\na\nmine\n";
  for (const text of [open, withBlock(open, { ...block, title: "other" })]) {
    const written = withBlock(text, block);
    expect(written).toBe(text + withBlock("", block));
    expect(withBlock(written, block)).toBe(written);
    expect(withoutBlock(written, block.title)).toBe(text);
  }
});

// Spec: KERNEL-5
test.each([
  ["local all postgres peer\r\nlocal replication all peer\r\nhost all all ::1/128 md5 # mine", true],
  ["local all postgres peer\nlocal all all reject\nlocal all all peer\ninclude more.conf", true],
  ["local all postgres peer\nlocal all all peer", false],
  ["local app all reject\nlocal all postgres,app trust", false],
  ["local replication,app all peer", false],
  ["include_dir rules.d\nlocal all all reject", false],
])(
  "whether the pg_hba.conf rules %j count as admitting only the administrator on the Unix socket is %s",
  (rules, isSo) => {
    expect(rulesAdmitOnly(rules, "postgres")).toBe(isSo);
  },
);
