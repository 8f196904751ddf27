/** Two servers of MariaDB or MySQL with their engines, for one group of tests: db1 is the primary, db2 its replica. */
import { execFileSync } from "node:child_process";
import { dirname, join } from "node:path";
import { writeFileSync } from "node:fs";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, expect } from "vitest";
import type { Observation, Engine } from "../../../agent/engine/engine.ts";
import type { Row } from "../../../agent/engine/binlog/connection/connection.ts";
import { MARIADB as MARIADB_DIALECT } from "../../../agent/engine/mariadb/engine.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { MYSQL as MYSQL_DIALECT } from "../../../agent/engine/mysql/engine.ts";
import { AGENT, buildEngineOptions, MARIADB } from "../../support/harness/mariadb.ts";
import { type Account, type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { DATABASES } from "../../support/harness/databases.ts";
import { until } from "../../support/harness/until.ts";
import { binlogEngine } from "../../../agent/engine/binlog/driver.ts";

export const STEP_MS = 60_000;
export const STOP = { fastMs: 30_000, killMs: 30_000, deadlineMs: 60_000 };
export const KILL = { fastMs: 0, killMs: 0, deadlineMs: 30_000 };
export const OK = { ok: true };

export interface Server {
  member: RealMember;
  engine: Engine;
  /** The directory around its data directory. */
  home: string;
  passwordFile: string;
  /** Runs statements as an administrator, and returns the rows of the last. */
  sql: (...statements: string[]) => Promise<Row[]>;
  /** Runs a command in `home`, as the server's account. */
  sh: (command: string) => void;
}

export interface Pair {
  db1: Server;
  db2: Server;
  remove: () => Promise<void>;
}

/** `programsIn` returns the directory of the programs, if these are not the installed ones. */
export async function makePair(kind: "mariadb" | "mysql", programsIn?: (directory: string) => string): Promise<Pair> {
  const dialect = kind === "mariadb" ? MARIADB_DIALECT : MYSQL_DIALECT;
  const { account, directory, members, ...installed } = await createServers(DATABASES[kind], { count: 2 });
  const binDirectory = programsIn?.(directory) ?? installed.binDirectory;
  const [db1, db2] = members.map((member) => {
    const home = dirname(member.dataDirectory);
    const passwordFile = join(home, "passwords");
    writeFileSync(passwordFile, "");
    // A test can add to the copy what this machine lacks of two hosts.
    writeFileSync(join(home, "after-copy"), "");
    const copy = `${String(MARIADB.settings(member)["clone_command"])} && . ${home}/after-copy`;
    const options = { ...buildEngineOptions(member, { binDirectory, account }, copy), passwordFile };
    const { sql, sh } = toolsOf(member, account);
    return { member, home, passwordFile, engine: binlogEngine(options, dialect), sql, sh };
  }) as [Server, Server];
  const remove = async () => {
    for (const { engine } of [db1, db2]) {
      await engine.fence(KILL);
      await engine.close();
    }
    await removeDirectory(directory);
  };
  return { db1, db2, remove };
}

function toolsOf(member: RealMember, account: Account): Pick<Server, "sql" | "sh"> {
  return {
    sql: async (...statements) => {
      const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
      connection.on("error", () => {});
      try {
        let rows: unknown;
        for (const statement of statements) [rows] = await connection.query(statement);
        return Array.isArray(rows) ? (rows as Row[]) : [];
      } finally {
        connection.destroy();
      }
    },
    sh: (command) => void execFileSync("/bin/sh", ["-ec", command], { cwd: dirname(member.dataDirectory), ...account }),
  };
}

export async function open({ db1, db2 }: Pair): Promise<void> {
  expect(await Promise.all([db1, db2].map(({ engine }) => engine.start(STEP_MS)))).toEqual([OK, OK]);
  expect(await db1.engine.promote(2, STEP_MS)).toEqual(OK);
  await follow(db2, db1);
}

/** Gives the tests of the enclosing group an open pair with the table `app.kept`, and removes it after them. */
export function sharePair(kind: "mariadb" | "mysql", take: (pair: Pair) => void): void {
  let pair: Pair;
  beforeAll(async () => {
    pair = await makePair(kind);
    take(pair);
    await open(pair);
    await pair.db1.sql("CREATE TABLE app.kept (id INT PRIMARY KEY)");
  });
  afterAll(() => pair.remove());
}

export async function follow(replica: Server, primary: Server): Promise<void> {
  expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual(OK);
  await untilLevel(replica, primary);
}

/** The replica streams, and has applied all. */
export async function untilLevel(replica: Server, primary: Server): Promise<void> {
  const { position: goal } = await primary.engine.observe();
  await untilSeen(replica, "it has all", ({ receiver, position, latencyMs }) => {
    return receiver.streaming && latencyMs === 0 && JSON.stringify(position) === JSON.stringify(goal);
  });
}

export function untilSeen(
  { engine }: Server,
  what: string,
  isSo: (seen: Observation) => boolean,
): Promise<Observation> {
  return until(what, async () => {
    const seen = await engine.observe();
    return isSo(seen) ? seen : null;
  });
}
