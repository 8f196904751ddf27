/** Clients of MariaDB: the server speaks first, so the connector can hold and move them until then. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { createConnection } from "mysql2/promise";
import { MYSQL_PROTOCOL } from "../../../../agent/connector/protocol/mysql.ts";
import { inTime, route, Stage } from "./peers.ts";

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

/** A packet from a server: its length, its number 0, and its content. */
function packet(...content: number[]): Buffer {
  return Buffer.from([content.length, 0, 0, 0, ...content]);
}

const GREETING = packet(10, 0x31, 0x30, 0);
const errorPacket = (code: number) => packet(0xff, code & 0xff, code >> 8, 0x23);

test("the connector forwards a MySQL server's greeting, and sends nothing to a server that has not greeted", async () => {
  const { server, port: serverPort } = await stage.server();
  const { connector, port } = await stage.connector({ protocol: MYSQL_PROTOCOL });
  connector.setRoute(route(1, serverPort), 1_000);
  const client = await stage.client(port);
  client.say("too early");
  const backend = await server.next();
  await stage.settled();
  expect(backend.count).toBe(0);
  backend.say(GREETING);
  expect(await client.heard(GREETING.length)).toBe(GREETING.toString("latin1"));
  expect(await backend.heard(9)).toBe("too early");
});

// Spec: DOOR-4
test("the connector retries if a MySQL server is shutting down, but forwards a 'too many connections' error", async () => {
  const answers = [errorPacket(1_053), errorPacket(1_040)];
  const { server, port: serverPort } = await stage.server((peer) => {
    const answer = answers.shift();
    if (answer) peer.say(answer);
  });
  const { connector, port } = await stage.connector({ protocol: MYSQL_PROTOCOL });
  connector.setRoute(route(1, serverPort), 1_000);
  const client = await stage.client(port);
  expect(await client.heard(8)).toBe(errorPacket(1_040).toString("latin1"));
  expect(server.accepted).toHaveLength(2);
});

// Spec: DOOR-5
test("the connector sends a MySQL driver an error that says why there is no server", async () => {
  const { port } = await stage.connector({ protocol: MYSQL_PROTOCOL, holdTimeoutMs: 50 });
  const refused = createConnection({ host: "127.0.0.1", port, user: "app" });
  await expect(inTime(refused, "the refusal")).rejects.toMatchObject({
    errno: 1_053,
    sqlState: "08S01",
    message: expect.stringContaining("no primary of dataservice 'alpha' is available") as string,
  });
});

// Spec: DOOR-3
test("the connector resets its connection to a former MySQL primary, so that no buffered bytes reach it later", async () => {
  const { server, port: serverPort } = await stage.server((peer) => peer.say(GREETING));
  const { connector, port } = await stage.connector({ protocol: MYSQL_PROTOCOL });
  connector.setRoute(route(1, serverPort), 1_000);
  const client = await stage.client(port);
  const backend = await server.next();
  await client.heard(GREETING.length);
  client.say("COMMIT");
  await backend.heard(6);
  connector.setRoute(route(2, (await stage.server()).port), 1_001);
  expect((await inTime(backend.closed, "the cut at the server")).error).toBe("ECONNRESET");
});
