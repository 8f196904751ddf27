/**
 * The remedies of `rex agent --check` for MariaDB: a finding is provoked on a real server, its remedy is typed as it is printed, and
 * the finding ends. The server is started by hand, so that its option file alone decides.
 * Spec: FOUND-5
 */
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { EngineCheck } from "../../../agent/engine/engine.ts";
import { MariadbEngine } from "../../../agent/engine/mariadb/mariadb-engine.ts";
import { socketPathOf } from "../../../agent/engine/mariadb/options.ts";
import {
  AGENT,
  CLIENT,
  createMariadbCluster,
  engineOptionsOf,
  launchMariadb,
  mariadbDirectory,
  optionFileOf,
  REPLICATOR,
  stopMariadb,
} from "../../../harness/mariadb.ts";
import { fixedPorts } from "../../../harness/ports.ts";
import { demoAccount, demoDirectory, removeDirectory, type RealMember } from "../../../harness/postgres.ts";
import type { ServerSoftware } from "../../../harness/server.ts";
import { type, type Phrase } from "./typist.ts";

let directory: string;
let member: RealMember;
let software: ServerSoftware;
let engine: MariadbEngine;

beforeAll(async () => {
  software = { binDirectory: mariadbDirectory(), account: await demoAccount() };
  directory = await demoDirectory("interrex-remedies-");
  const members = (await fixedPorts(1)).map((port) => ({ name: "db1", port }));
  [member] = (await createMariadbCluster({ ...software, directory, members })) as [RealMember];
  engine = new MariadbEngine(engineOptionsOf(member, software, ""));
  await launchMariadb(member, software);
});

afterAll(async () => {
  await engine.close();
  await stopMariadb(member, "immediate");
  await removeDirectory(directory);
});

async function sql(text: string): Promise<void> {
  const connection = await createConnection({
    socketPath: socketPathOf(member),
    user: "root",
    multipleStatements: true,
  });
  try {
    await connection.query(text);
  } finally {
    await connection.end();
  }
}

async function restart(): Promise<void> {
  await stopMariadb(member, "fast");
  await launchMariadb(member, software);
}

const write = (...lines: string[]) => appendFileSync(optionFileOf(member), `${lines.join("\n")}\n`);
const remove = (line: RegExp) =>
  writeFileSync(optionFileOf(member), readFileSync(optionFileOf(member), "utf8").replace(line, ""));

const PHRASES: Phrase[] = [
  [/write (\w+ = \S+)(?: and (\w+ = \S+))? to (?:the server's|an) option file/, (one, other = "") => write(one, other)],
  [/restart it/, restart],
  [/(?:run this )?on the primary: (.*)/, sql],
  [/(ALTER TABLE) \.\.\. (.*)/, (verb, rest) => sql(`${verb} ${CLIENT}.old ${rest}`)],
];

async function lineOf(name: string): Promise<EngineCheck | undefined> {
  const all = await engine.check();
  return all.find((each) => each.name === name) ?? all[0];
}

/** The line of the check, and what provokes it. */
const CASES: [string, () => unknown][] = [
  ["start by hand", () => write("read-only = 0", "skip-slave-start = 0")],
  ["relay_log", () => write("relay-log-index = relay.index")],
  ["interrex.service", () => sql("DELETE FROM interrex.service")],
  ["interrex.service", () => sql("DROP DATABASE interrex")],
  ["rights of the agent", () => sql(`REVOKE PROCESS, BINLOG REPLAY ON *.* FROM ${AGENT}@localhost`)],
  ["replication account", () => sql(`DROP USER ${REPLICATOR}; CREATE USER ${REPLICATOR}@'127.0.0.%'`)],
  ["tables without transactions", () => sql(`CREATE TABLE ${CLIENT}.old (id INT) ENGINE=MyISAM`)],
  [
    "log_bin",
    // The next cases find theirs from the same start.
    () => {
      remove(/^log-bin = .*$/m);
      write("log-slave-updates = 0", "relay-log-recovery = 1");
      return restart();
    },
  ],
  ["log_slave_updates", () => {}],
  ["relay_log_recovery", () => {}],
];

test.each(CASES)("%s", async (name, provoke) => {
  await provoke();
  const line = await lineOf(name);
  expect(line).toMatchObject({ name, remedy: expect.any(String) });
  await type(line?.remedy ?? "", PHRASES);
  expect(await lineOf(name)).toMatchObject({ name, level: "ok" });
});
