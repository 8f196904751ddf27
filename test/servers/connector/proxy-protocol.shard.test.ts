/** A real HAProxy on each side of a connector, and a PostgreSQL server behind them: the client's address reaches the last one. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { join } from "node:path";
import { Client } from "pg";
import { describe, expect } from "vitest";
import { OwnedChild } from "../../support/harness/child.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { route, Stage, startup } from "../../unit/agent/connector/peers.ts";
import { test } from "../../support/servers/fixtures.ts";

const HAPROXY = "/usr/sbin/haproxy";
const ASK_MS = 5_000;
const POLL_LIMITS = { deadlineMs: 10_000, everyMs: 50 };

describe.skipIf(!existsSync(HAPROXY))("HAProxy (skipped where it is not installed)", () => {
  test("passes the client's address to the connector, and receives it from the connector", async ({
    ownStage,
    onTestFinished,
  }) => {
    const [front = 0, pooler = 0] = await fixedPorts(2);
    const cluster = await ownStage.cluster({
      connector: { accept_proxy: "true", send_proxy: String(pooler) },
    });
    const { primary } = await cluster.untilOnline();
    const config = `
global
    log stdout format raw local0
defaults
    mode tcp
    timeout connect 2s
    timeout client 1m
    timeout server 1m
listen front
    bind 127.0.0.1:${front}
    server connector 127.0.0.1:${cluster.connectorPort} send-proxy-v2
listen pooler
    bind 127.0.0.1:${pooler} accept-proxy
    log global
    log-format "client %ci:%cp"
    server primary 127.0.0.1:${cluster.host(primary ?? "").plan.server?.member.port}
`;
    const logFile = join(cluster.directory, "haproxy.log");
    writeFileSync(join(cluster.directory, "haproxy.cfg"), config);
    const haproxy = await OwnedChild.start({
      name: "HAProxy",
      command: HAPROXY,
      args: ["-db", "-f", join(cluster.directory, "haproxy.cfg")],
      cwd: cluster.directory,
      logFile,
    });
    onTestFinished(() => haproxy.end(ASK_MS));

    /** Writes through this port, and returns the address that the client has. */
    const writeAt = async (port: number): Promise<string> => {
      const socket = new Socket();
      const where = { host: "127.0.0.1", port, user: "postgres", database: "postgres" };
      const client = new Client({ ...where, stream: () => socket, connectionTimeoutMillis: ASK_MS });
      client.on("error", () => {});
      try {
        await client.connect();
        await client.query("create table if not exists written ()");
        return `${socket.localAddress}:${socket.localPort}`;
      } finally {
        await client.end().catch(() => {});
      }
    };
    const address = await until("a write through both", POLL_LIMITS, async () => {
      const written = await writeAt(front).catch((error: Error) => error);
      return written instanceof Error ? notYet(written.message) : written;
    });
    await until("the session's line in the log", POLL_LIMITS, () => {
      const log = readFileSync(logFile, "utf8");
      return log.includes(`client ${address}\n`) || notYet(log);
    });

    // The server itself ends a connection that begins with a PROXY header.
    const stage = new Stage();
    onTestFinished(() => stage.close());
    const { connector, port } = await stage.connector({ sendProxy: true });
    const server = cluster.host(primary ?? "").plan.server?.member.port ?? null;
    connector.setRoute(route(1, server), 1_000);
    (await stage.client(port)).say(startup());
    await stage.trouble;
    expect(stage.logged).toContain("a server failed a client");

    await expect(writeAt(cluster.connectorPort)).rejects.toThrow("serves clients of its load balancer alone");
  });
});
