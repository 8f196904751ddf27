/**
 * Replicas as `pg_basebackup -R` leaves them: their operator's password, TLS and options stand in `primary_conninfo`, and go
 * on to count whoever is primary.
 */
import { appendFileSync, chownSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { pino } from "pino";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { coversPosition } from "#shared/domain/position.ts";
import { readSettings } from "../../../agent/engine/postgres/files/configuration.ts";
import { launchServer, PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { AUTHORITY, GOOD } from "../../unit/agent/certificates.ts";
import { mustSucceed, query, setLogins, STEP_MS, untilSeen, type Node } from "./members.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const PASSWORD = String.raw`it's: a \secret`;
const FENCE = { fastMs: 30_000, killMs: 35_000, deadlineMs: 45_000 };
const RULES = ["local all all trust", "hostssl replication replicator 127.0.0.1/32 scram-sha-256"];

// Spec: FOUND-10
describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let nodes: [Node, Node, Node];
  let newest = 1;

  beforeAll(async () => {
    // In root's home the servers' account may read nothing, and libpq gives up TLS for that.
    vi.stubEnv("HOME", "/nonexistent");
    stage = await createEngines(POSTGRES, {
      count: 3,
      binDirectory: tested.binDirectory,
      settings: ["ssl = on", "password_encryption = 'scram-sha-256'"],
    });
    const home = dirname(dirname(stage.nodes[0]?.member.dataDirectory ?? ""));
    const authority = join(home, "authority.crt");
    writeFileSync(authority, AUTHORITY, { mode: 0o644 });
    for (const { member } of stage.nodes) {
      setLogins(member, RULES);
      for (const [name, text] of Object.entries({ "server.key": GOOD.key, "server.crt": GOOD.cert })) {
        writeOwned(join(member.dataDirectory, name), text);
      }
    }
    const [first, ...replicas] = stage.nodes as [Node, Node, Node];
    // What the agent of the first primary has is its own configuration.
    const passwordFile = join(dirname(first.member.dataDirectory), "pass");
    writeOwned(passwordFile, `*:*:replication:replicator:${PASSWORD.replaceAll(/([\\:])/g, String.raw`\$1`)}\n`);
    await first.engine.close();
    nodes = [{ member: first.member, engine: engineWith(first, passwordFile) }, ...replicas];
    stage.nodes.splice(0, 1, nodes[0]);
    rmSync(join(first.member.dataDirectory, "standby.signal"));
    await launchServer(first.member, stage);
    await query(first.member, `CREATE ROLE replicator REPLICATION LOGIN PASSWORD '${PASSWORD.replaceAll("'", "''")}'`);
    await query(first.member, "CREATE TABLE kept (n int)");
    for (const { member } of replicas) {
      const password = PASSWORD.replaceAll(/(['\\])/g, String.raw`\$1`);
      const words = `user=replicator password='${password}' channel_binding=prefer host=127.0.0.1 port=${first.member.port} sslmode=verify-full sslrootcert=${authority} target_session_attrs=any options='-c work_mem=5MB'`;
      const setting = words.replaceAll("\\", "\\\\").replaceAll("'", "''");
      appendFileSync(join(member.dataDirectory, "postgresql.auto.conf"), `primary_conninfo = '${setting}'\n`);
      await launchServer(member, stage);
    }
    for (const { engine } of replicas) await untilSeen(engine, "it streams", ({ receiver }) => receiver.streaming);
  });

  afterAll(async () => {
    await stage.close();
    vi.unstubAllEnvs();
  });

  function writeOwned(path: string, text: string): void {
    writeFileSync(path, text, { mode: 0o600 });
    if (stage.account) chownSync(path, stage.account.uid, stage.account.gid);
  }

  function engineWith({ member }: Node, passwordFile: string): Engine {
    return postgresEngine({
      ...member,
      listenHost: member.host,
      applicationName: member.name,
      binDirectory: stage.binDirectory,
      runAs: stage.account,
      user: "postgres",
      database: "postgres",
      replicationUser: "replicator",
      passwordFile,
      probeTimeoutMs: PROBE_TIMEOUT_MS,
      log: pino({ level: "silent" }),
    });
  }

  function untilBothStream({ member }: Node): Promise<string[]> {
    return until("both stream", { deadlineMs: STEP_MS, everyMs: 20 }, async () => {
      const sql = "SELECT application_name AS name FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1";
      const names = (await query(member, sql)).map(({ name }) => String(name));
      return names.length === 2 ? names : notYet(names.join());
    });
  }

  /** Stops the primary. Where the successor did not get the end of its log, it opens again, as when a switch is undone. */
  async function handOver(from: Node, to: Node, timeline: number): Promise<number> {
    await untilBothStream(from);
    await mustSucceed(from.engine.fence(FENCE));
    const { position: last } = await from.engine.observe();
    const { position } = await untilSeen(to.engine, "its stream has ended", ({ receiver }) => !receiver.streaming);
    if (last && position && coversPosition(position, last)) return timeline;
    await mustSucceed(from.engine.start(STEP_MS));
    await mustSucceed(from.engine.promote(timeline, STEP_MS));
    return handOver(from, to, timeline + 1);
  }

  /** A planned switch, as the agents carry it out; returns the number of the new timeline. */
  async function switchOver(from: Node, to: Node, after: number): Promise<number> {
    const timeline = await handOver(from, to, after + 1);
    await mustSucceed(to.engine.promote(timeline, STEP_MS));
    await mustSucceed(from.engine.start(STEP_MS));
    for (const { engine } of nodes.filter((node) => node !== to)) {
      await mustSucceed(engine.follow(to.engine.endpoint, STEP_MS));
      await untilSeen(engine, "it streams", ({ receiver }) => receiver.streaming);
    }
    return timeline;
  }

  test("a replica and the first primary follow the next primary with the operator's connection options", async () => {
    const [first, second, third] = nodes;
    await mustSucceed(first.engine.adopt(STEP_MS));
    newest = await switchOver(first, second, newest);
    const words = readSettings(third.member.dataDirectory);
    const conninfo = words.find(({ name }) => name === "primary_conninfo")?.value ?? "";
    expect(conninfo).toMatch(
      /user=replicator .*application_name=db3 .*sslmode=verify-full sslrootcert=\S+authority.crt/,
    );
    expect(conninfo).toContain("options='-c work_mem=5MB -c wal_sender_timeout=5s'");
    expect(conninfo).not.toContain("target_session_attrs");
    await query(second.member, "INSERT INTO kept VALUES (1)");
  });

  test("after two more switches, both replicas still stream from the primary with the operator's connection options", async () => {
    const [first, second, third] = nodes;
    newest = await switchOver(second, third, newest);
    newest = await switchOver(third, second, newest);
    expect(await untilBothStream(second)).toEqual(["db1", "db3"]);
    expect(await first.engine.probeUpstream(third.engine.endpoint, STEP_MS)).toMatchObject({ value: "read-only" });
    expect(await third.engine.probeUpstream(second.engine.endpoint, STEP_MS)).toEqual({ ok: true, value: "writable" });
  });

  test("the agents' own connections to the primary use TLS", async () => {
    const [, second] = nodes;
    const watches = await until("both watch", async () => {
      const rows = await query(
        second.member,
        `SELECT application_name AS name, ssl FROM pg_stat_activity JOIN pg_stat_ssl USING (pid)
       WHERE application_name LIKE '%-watch' ORDER BY 1`,
      );
      return rows.length === 2 ? rows : null;
    });
    expect(watches).toEqual([
      { name: "db1-watch", ssl: true },
      { name: "db3-watch", ssl: true },
    ]);
  });

  test("no setting contains a password", async () => {
    const [, , third] = nodes;
    const { dataDirectory } = third.member;
    expect(JSON.stringify(readSettings(dataDirectory))).not.toContain("secret");
  });
});
