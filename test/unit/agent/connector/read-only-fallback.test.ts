/** The port for readers where it may lead to the primary. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import {
  type Counterparty,
  GSS_REQUEST,
  holding,
  inTime,
  type Peer,
  readers,
  request,
  route,
  SSL_REQUEST,
  Stage,
  startup,
} from "./peers.ts";

const SETTING = "default_transaction_read_only\0on\0";
const FALLBACK = { readOnlyFallback: true };
/** What the primary gets of a reader's startup packet. */
const READ_ONLY_BYTES = startup().length + SETTING.length;

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

/** A client whose startup packet `server` has answered. */
async function reader(port: number, server: Counterparty): Promise<{ client: Peer; backend: Peer }> {
  const client = await stage.client(port);
  client.say(startup());
  const backend = await server.next();
  await backend.heard(startup().length);
  backend.say("R");
  await client.heard(1);
  return { client, backend };
}

describe("a read-only client for which the connector has no replica", () => {
  test("goes to the primary, or waits until there is one, if fallback to the primary is on", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, null), readers(1, {})], 1_000);
    const client = await stage.client(port);
    client.say(startup());
    await stage.settled();
    expect(client.count).toBe(0);
    connector.setRoutes([route(1, serverPort), readers(1, {})], 1_001);
    (await server.next()).say("R");
    expect(await client.heard(1)).toBe("R");
    expect(connector.report().targets).toEqual([{ member: "db1", created: 1, active: 1 }]);
  });

  // Spec: READ-3
  test("waits during a switch, and then goes to the new primary, if fallback to the primary is on", async () => {
    const [old, young] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, old.port), readers(1, {})], 1_000);
    const before = await reader(port, old.server);
    connector.setRoutes([holding(route(1, old.port)), readers(1, {})], 1_001);
    const client = await stage.client(port);
    client.say(startup());
    before.client.say("!");
    await before.backend.heard(READ_ONLY_BYTES + 1);
    await stage.settled();
    expect(old.server.accepted).toHaveLength(1);

    connector.setRoutes([route(2, young.port, 60_000, "db2"), readers(2, {})], 1_002);
    await inTime(before.client.ended, "the cut of the session on the old primary");
    (await young.server.next()).say("R");
    expect(await client.heard(1)).toBe("R");
  });

  test("goes to the primary once the list of replicas has expired, if fallback to the primary is on", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, one.port), readers(1, { db2: two.port }, 500)], 1_000);
    stage.nowMs = 1_500;
    await reader(port, one.server);
    expect(two.server.accepted).toEqual([]);
  });

  // Spec: READ-3
  test("waits, and is refused after the hold time, if fallback to the primary is off", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.readOnlyConnector({ holdTimeoutMs: 100 });
    connector.setRoutes([route(1, serverPort), readers(1, {})], 1_000);
    const client = await stage.client(port);
    client.say(startup());
    await inTime(client.ended, "the refusal");
    expect(client.text).toContain("no replica within max_latency of dataservice 'alpha' is available");
    expect(server.accepted).toEqual([]);
  });

  test("is refused after the hold time if fallback to the primary is on but there is no primary", async () => {
    const { connector, port } = await stage.readOnlyConnector({ ...FALLBACK, holdTimeoutMs: 100 });
    connector.setRoutes([route(1, null), readers(1, {})], 1_000);
    const client = await stage.client(port);
    client.say(startup());
    await inTime(client.ended, "the refusal");
    expect(client.text).toContain("neither a replica within max_latency nor a primary of dataservice 'alpha'");
  });
});

describe("with fallback to the primary, a read-only client for which a replica is listed", () => {
  test("goes to the replica, however loaded it is, even if it connected before the first route", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    const early = await stage.client(port);
    early.say(startup());
    await stage.settled();
    connector.setRoutes([route(1, one.port), readers(1, { db2: two.port })], 1_000);
    (await two.server.next()).say("R");
    await early.heard(1);
    for (let count = 0; count < 3; count += 1) await reader(port, two.server);
    expect(one.server.accepted).toEqual([]);
  });

  test("goes to the primary if no replica accepts it", async () => {
    const one = await stage.server();
    const two = await stage.server((peer) => peer.socket.end());
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, one.port), readers(1, { db2: two.port })], 1_000);
    await reader(port, one.server);
    expect(two.server.accepted).toHaveLength(1);
  });

  // Spec: READ-3
  test("goes to that replica, while earlier read-only sessions stay on the primary until the primary's epoch ends", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, one.port), readers(1, {})], 1_000);
    const { client, backend } = await reader(port, one.server);
    connector.setRoutes([route(1, one.port), readers(1, { db2: two.port })], 1_001);
    await reader(port, two.server);
    client.say("!");
    await backend.heard(READ_ONLY_BYTES + 1);

    // As a replica the same server is another one.
    connector.setRoutes([route(2, two.port, 60_000, "db2"), readers(2, { db1: one.port })], 1_002);
    await inTime(client.ended, "the cut of the session on the former primary");
    await reader(port, one.server);
    expect(one.server.accepted).toHaveLength(2);
  });
});

describe("a reader's session on the primary", () => {
  // Spec: READ-3
  test("pauses when the writers' proof expires, whatever the list of replicas says", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, one.port, 500), readers(1, {})], 1_000);
    const { client, backend } = await reader(port, one.server);
    stage.nowMs = 1_500;
    connector.setRoute(readers(1, { db1: one.port, db2: two.port }), 1_500);
    client.say("up");
    backend.say("down");
    await stage.settled();
    expect([backend.count, client.count]).toEqual([READ_ONLY_BYTES, 1]);
    connector.setRoute(route(1, one.port, 500), 1_500);
    await backend.heard(READ_ONLY_BYTES + 2);
    expect(await client.heard(5)).toBe("Rdown");
  });

  test("ends if the primary's route proof is not renewed within the hold time, while a session on a replica continues", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector({ ...FALLBACK, holdTimeoutMs: 60_000 });
    connector.setRoutes([route(1, one.port, 500), readers(1, {})], 1_000);
    const onPrimary = await reader(port, one.server);
    connector.setRoute(readers(1, { db2: two.port }), 1_000);
    const onReplica = await reader(port, two.server);
    stage.nowMs = 61_500;
    connector.setRoute(readers(1, { db2: two.port }), 61_500);
    await inTime(onPrimary.client.ended, "the cut of the session on the primary");
    onReplica.client.say("!");
    expect(await onReplica.backend.heard(startup().length + 1)).toContain("!");
  });

  test("and a session on a replica both end once their route proofs have been expired for longer than the hold time", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector({ ...FALLBACK, holdTimeoutMs: 60_000 });
    connector.setRoutes([route(1, one.port, 1_000), readers(1, {})], 1_000);
    const onPrimary = await reader(port, one.server);
    connector.setRoute(readers(1, { db2: two.port }, 500), 1_000);
    const onReplica = await reader(port, two.server);
    stage.nowMs = 100_000;
    connector.setRoute(route(1, one.port, 0), 1_000);
    await inTime(Promise.all([onPrimary.client.ended, onReplica.client.ended]), "the cuts of both sessions");
    expect(connector.report().state).toBe("on-hold");
  });

  test("is made read-only, while a session on a replica is forwarded unchanged", async () => {
    const [one, two] = [await stage.server(), await stage.server()];
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, one.port), readers(1, {})], 1_000);
    const { backend, client } = await reader(port, one.server);
    const packet = await backend.heard(READ_ONLY_BYTES);
    expect(packet.slice(8)).toBe(`user\0app\0${SETTING}\0`);
    expect(backend.bytes.readUInt32BE(0)).toBe(READ_ONLY_BYTES);
    client.say("select");
    expect(await backend.heard(READ_ONLY_BYTES + 6)).toBe(`${packet}select`);

    connector.setRoute(readers(1, { db2: two.port }), 1_001);
    expect((await reader(port, two.server)).backend.bytes).toEqual(startup());
  });

  test("is made read-only even after the server has declined encryption", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.readOnlyConnector(FALLBACK);
    connector.setRoutes([route(1, serverPort), readers(1, {})], 1_000);
    const client = await stage.client(port);
    client.say(request(GSS_REQUEST));
    const backend = await server.next();
    await backend.heard(8);
    backend.say("N");
    await client.heard(1);
    client.say(request(SSL_REQUEST));
    await backend.heard(16);
    backend.say("N");
    await client.heard(2);
    client.say(startup());
    expect(await backend.heard(16 + READ_ONLY_BYTES)).toContain(SETTING);
  });
});
