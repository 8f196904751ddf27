/** A connector before a real PostgreSQL server. */
import { readFileSync } from "node:fs";
import { Client } from "pg";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "vitest";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { launchServer, type ServerSoftware, stopServer } from "../../support/harness/server.ts";
import { withSession } from "../../support/harness/session.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { CANCEL_REQUEST, holding, inTime, request, route, Stage } from "../../unit/agent/connector/peers.ts";

let software: ServerSoftware;
let directory: string;
let member: RealMember;
let stage: Stage;

beforeAll(async () => {
  const servers = await createServers(POSTGRES);
  [software, directory, [member]] = [servers, servers.directory, servers.members];
  await launchServer(member, software);
});
afterAll(async () => {
  await stopServer(member, "fast");
  await removeDirectory(directory);
});
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

function clientOf(port: number, options: object = {}): Client {
  const client = new Client({ host: "127.0.0.1", port, user: "postgres", database: "postgres", ...options });
  client.on("error", () => {});
  return client;
}

// Spec: SWITCH-2
test("a statement can be cancelled while new connections are held", async () => {
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, member.port), 1_000);
  const client = clientOf(port);
  await client.connect();
  const { rows } = await client.query<{ pid: number }>("select pg_backend_pid() as pid");
  const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
  expect(rows).toEqual([{ pid: processID }]);
  const sleeping = client.query("select pg_sleep(60)");
  const ended = inTime(sleeping, "the end of the statement").catch((error: Error) => error);
  // A cancel that comes before the statement does nothing.
  await withSession({ port: member.port, deadlineMs: 60_000 }, (other) =>
    until("the statement runs", async () => {
      return (await other.query("select from pg_stat_activity where wait_event = 'PgSleep'")).rowCount === 1;
    }),
  );
  connector.setRoute(holding(route(1, member.port)), 1_001);

  const key = Buffer.alloc(8);
  key.writeInt32BE(processID, 0);
  key.writeInt32BE(secretKey, 4);
  const canceller = await stage.client(port);
  canceller.say(request(CANCEL_REQUEST, key));
  await inTime(canceller.ended, "the end of the request");
  expect(await ended).toMatchObject({ code: "57014" });
  await client.end();
});

test.each([
  ["a missing database", { database: "missing" }, "3D000"],
  ["a missing user", { user: "nobody" }, "28000"],
])("a login refused for %s is not logged by the connector as a failure of the server", async (_name, options, code) => {
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, member.port), 1_000);
  await expect(inTime(clientOf(port, options).connect(), "the refusal")).rejects.toMatchObject({ code });
  await stage.settled();
  expect(stage.logged).not.toContain("a server failed a client");
});

test("a health check that only connects leaves no line in the server's log", async () => {
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, member.port), 1_000);
  const logged = (): string => readFileSync(member.logFile, "utf8");
  const before = logged();
  for (let count = 0; count < 10; count += 1) {
    const check = await stage.client(port);
    // The server has taken the connection, and waits for its first packet.
    await stage.settled();
    check.socket.end();
    await inTime(check.closed, "the close");
  }
  // Whoever is refused now has its line after theirs.
  await expect(inTime(clientOf(port, { database: "missing" }).connect(), "the refusal")).rejects.toThrow("missing");
  expect(logged().slice(before.length).trimEnd().split("\n")).toEqual([expect.stringContaining("missing")]);
});
