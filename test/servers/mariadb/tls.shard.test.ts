/** Replication between MariaDB servers with TLS: an operator's words outlive promotions, and a wrong certificate is refused. */
import { chownSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { fixedPorts } from "../../support/harness/ports.ts";
import { PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AUTHORITY, ELSEWHERE, GOOD } from "../../unit/agent/certificates.ts";
import { ACCOUNT, hasMariadb, PackagedMariadb } from "./packaged.ts";
import { mariadbEngine } from "../../../agent/engine/mariadb/engine.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const FENCE = { fastMs: 10_000, killMs: 15_000, deadlineMs: 20_000 };
const PATIENCE = { deadlineMs: 30_000, everyMs: 50 };

// Spec: FOUND-10
describe.skipIf(!hasMariadb)("MariaDB servers that replicate with TLS (skipped without root)", () => {
  const directory = makeTempdir();
  const authority = join(directory, "ca.pem");
  const passwords = join(directory, "passwords");
  const servers: PackagedMariadb[] = [];
  const engines: Engine[] = [];
  const [server, engine] = [(at: number) => servers[at] as PackagedMariadb, (at: number) => engines[at] as Engine];

  beforeAll(async () => {
    writeFileSync(authority, AUTHORITY);
    writeWords();
    for (const [index, port] of (await fixedPorts(2)).entries()) {
      const home = join(directory, `db${index + 1}`);
      mkdirSync(home);
      certify(home, GOOD);
      const tls = [`ssl_ca = ${authority}`, `ssl_cert = ${home}/cert.pem`, `ssl_key = ${home}/key.pem`];
      const log = ["log_bin = binlog", "log_slave_updates = 1", "binlog_format = ROW", "gtid_strict_mode = 1"];
      const made = new PackagedMariadb(home, port, [`server_id = ${index + 1}`, ...log, "sync_binlog = 1", ...tls]);
      servers.push(made);
      engines.push(engineFor(made));
    }
    await server(0).initialise();
    server(1).copyOf(server(0));
    await Promise.all(servers.map((each) => each.start()));
    await server(0).sql(
      "CREATE USER replicator@'%' IDENTIFIED BY 'secret' REQUIRE SSL",
      "GRANT REPLICATION SLAVE ON *.* TO replicator@'%'",
      "CREATE DATABASE interrex",
      "CREATE TABLE interrex.service (id BIGINT UNSIGNED PRIMARY KEY, timeline INT UNSIGNED NOT NULL)",
      "INSERT INTO interrex.service VALUES (7, 1)",
    );
    const login = `master_host='127.0.0.1', master_port=${server(0).port}, master_user='replicator', master_password='secret'`;
    const words = `master_ssl=1, master_ssl_ca='${authority}', master_ssl_verify_server_cert=1`;
    await server(1).sql(
      "SET GLOBAL read_only = 1",
      `CHANGE MASTER TO ${login}, ${words}, master_use_gtid=slave_pos`,
      "START SLAVE",
    );
    await untilStreaming(1);
  }, 240_000);

  afterAll(async () => {
    for (const each of engines) await each.close();
    const left = await clearDirectory(directory, { files: [], segments: [] });
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  function certify(home: string, { cert, key }: typeof GOOD): void {
    writeFileSync(join(home, "cert.pem"), cert);
    writeFileSync(join(home, "key.pem"), key, { mode: 0o600 });
    chownSync(join(home, "key.pem"), ACCOUNT.uid, ACCOUNT.gid);
  }

  function writeWords(...more: string[]): void {
    writeFileSync(passwords, ["[replicator]", "password = secret", ...more, ""].join("\n"), { mode: 0o600 });
  }

  function engineFor({ dataDirectory, socket, port, optionFile, directory: home }: PackagedMariadb): Engine {
    return mariadbEngine({
      dataDirectory,
      binDirectory: "/usr/sbin",
      socketDirectory: join(socket, ".."),
      listenHost: "127.0.0.1",
      port,
      user: "root",
      replicationUser: "replicator",
      passwordFile: passwords,
      applicationName: "db",
      runAs: ACCOUNT,
      probeTimeoutMs: PROBE_TIMEOUT_MS,
      logFile: join(home, "agent.log"),
      configFile: optionFile,
      rebuild: null,
      log: pino({ level: "silent" }),
    });
  }

  const untilStreaming = (at: number) =>
    until("the stream", PATIENCE, async () => {
      const { receiver, health } = await engine(at).observe();
      return receiver.streaming || notYet(JSON.stringify(health.troubles));
    });

  test("a replica whose TLS options the agent does not know is reported, with the lines to add", async () => {
    const find = async () => (await engine(1).check()).find(({ name }) => name === "TLS between the servers");
    expect(await find()).toMatchObject({ ok: false });
    const [, lines = ""] = /\[replicator\] .* a line each: (.*)/.exec((await find())?.remedy ?? "") ?? [];
    writeWords(...lines.split(", "));
    expect(await find()).toMatchObject({ ok: true });
  });

  test("the old primary follows the new primary over verified TLS, although it never had TLS replication options itself", async () => {
    expect(await engine(0).fence(FENCE)).toEqual({ ok: true });
    expect(await engine(1).promote(2, STEP_MS)).toEqual({ ok: true });
    expect(await engine(0).start(STEP_MS)).toEqual({ ok: true });
    expect(await engine(0).follow(engine(1).endpoint, STEP_MS)).toEqual({ ok: true });
    await untilStreaming(0);
    const [slave] = await server(0).sql("SHOW SLAVE STATUS");
    expect(slave).toMatchObject({
      Master_SSL_Allowed: "Yes",
      Master_SSL_CA_File: authority,
      Master_SSL_Verify_Server_Cert: "Yes",
    });
    expect(await engine(0).probeUpstream(engine(1).endpoint, STEP_MS)).toMatchObject({ value: "writable" });
  });

  // Spec: UPSTREAM-1
  test("a primary with another host's certificate is not followed, but still counts as possibly writable", async () => {
    certify(server(1).directory, ELSEWHERE);
    expect(await engine(1).fence(FENCE)).toEqual({ ok: true });
    expect(await engine(1).start(STEP_MS)).toEqual({ ok: true });
    const answer = await engine(0).probeUpstream(engine(1).endpoint, STEP_MS);
    expect(answer).toMatchObject({ value: "writable", detail: expect.stringContaining("certificate") as string });
    const { troubles } = await until("the refusal", PATIENCE, async () => {
      const { receiver, health } = await engine(0).observe();
      const isRefused = health.troubles.some(({ detail }) => /SSL|TLS|certificate/i.test(detail));
      return !receiver.streaming && isRefused ? health : notYet(JSON.stringify(health.troubles));
    });
    expect(troubles).toMatchObject([{ code: "not-streaming" }]);
  });
});
