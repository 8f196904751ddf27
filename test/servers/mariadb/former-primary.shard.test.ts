/** The first primary has written under its own server id, as a replica with an errant transaction has. */
import { createConnection } from "mysql2/promise";
import { expect, onTestFinished, test } from "vitest";
import type { Row } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { readMetadata } from "../../../agent/engine/binlog/server/metadata.ts";
import { MariadbLogReader } from "../../../agent/engine/mariadb/log-reader.ts";
import { AGENT, CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { createEngines } from "../../support/harness/test-servers.ts";

const STEP_MS = 30_000;

// Spec: CHOOSE-4
test("while a former primary is being turned into a replica, its reported position stays the same unless somebody writes to it", async () => {
  const { nodes, close } = await createEngines(MARIADB, { fence: { fastMs: 0, killMs: 0, deadlineMs: STEP_MS } });
  onTestFinished(close);
  const [{ member, engine }] = nodes;
  const [upstreamPort = 0] = await fixedPorts(1);
  await engine.start(STEP_MS);
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  onTestFinished(() => connection.end());
  const query = async (sql: string) => (await connection.query(sql))[0] as Row[];
  const reader = new MariadbLogReader("db1");
  const probe = async (meanwhile = async () => {}) => {
    const [facts = {}] = await query(`SELECT ${reader.columns}`);
    await meanwhile();
    const [replica] = await query("SHOW SLAVE STATUS");
    const { dataDirectory } = member;
    const server = { life: 1, isReadOnly: true, systemId: "1", dataDirectory, relayIndex: null };
    return (await reader.readRunning({ ...server, facts, replica, query, metadata: readMetadata(dataDirectory) }))
      .position;
  };
  const follow = async () => {
    expect(await engine.follow({ host: "127.0.0.1", port: upstreamPort }, STEP_MS)).toEqual({ ok: true });
    // As just before its last statement.
    await query("STOP SLAVE");
  };

  await query(`CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);
  const before = await probe();
  expect(await probe(follow)).toEqual(before);

  await query(`INSERT INTO ${CLIENT}.kept VALUES (1)`);
  expect(await probe(follow)).toHaveProperty("own");
});
