/** Requests to cancel a statement come on a connection of their own, which has to find the server of the session. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { CANCEL_REQUEST, holding, inTime, type Peer, readers, request, route, Stage, startup } from "./peers.ts";

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

/** Since protocol 3.2 a key can have up to 256 bytes. */
const LONG_KEY = request(CANCEL_REQUEST, Buffer.alloc(36, 7));
const SHORT_KEY = request(CANCEL_REQUEST, Buffer.alloc(8, 7));

/** What has reached a server, without connections on which nothing was sent. */
function heardBy(peers: readonly Peer[]): Buffer[] {
  return peers.map(({ bytes }) => bytes).filter(({ length }) => length > 0);
}

/** Closes when it has all of `bytes`, as PostgreSQL does after a cancel request. */
function closesAfter(bytes: Buffer): (peer: Peer) => void {
  return (peer) => peer.onHeard(bytes.length, () => peer.socket.end());
}

// Spec: DOOR-4
test.each([
  ["a short key", SHORT_KEY],
  ["a long key", LONG_KEY],
])(
  "a cancel request with %s goes once to each replica of the readers' port, even if it arrives in two parts",
  async (_name, cancel) => {
    const replicas = [await stage.server(closesAfter(cancel)), await stage.server(closesAfter(cancel))];
    const { connector, port } = await stage.readOnlyConnector();
    connector.setRoute(readers(1, { db2: replicas[0]?.port ?? 0, db3: replicas[1]?.port ?? 0 }), 1_000);
    const client = await stage.client(port);
    client.say(cancel.subarray(0, 10));
    await stage.settled();
    client.say(cancel.subarray(10));
    await inTime(client.ended, "the end of the request");
    for (const { server } of replicas)
      expect(heardBy(server.accepted).filter((heard) => heard.equals(cancel))).toHaveLength(1);
    await stage.settled();
    expect([stage.troubles, connector.report().active]).toEqual([0, 0]);
  },
);

test("a cancel request also reaches a draining replica, and a primary that serves readers", async () => {
  const primary = await stage.server(closesAfter(SHORT_KEY));
  const drained = await stage.server(closesAfter(SHORT_KEY));
  const { connector, port } = await stage.readOnlyConnector({ readOnlyFallback: true });
  connector.setRoutes([route(1, primary.port), readers(1, { db2: drained.port })], 1_000);
  connector.applyOrders({ order: "online", draining: ["db2"] });
  const client = await stage.client(port);
  client.say(SHORT_KEY);
  await inTime(client.ended, "the end of the request");
  for (const { server } of [primary, drained]) expect(heardBy(server.accepted)).toEqual([SHORT_KEY]);
});

test("the connector closes a cancel request's connection only when each replica has handled the request or has left the replica list", async () => {
  const quick = await stage.server(closesAfter(SHORT_KEY));
  const slow = await stage.server();
  const frozen = await stage.server();
  const { connector, port } = await stage.readOnlyConnector();
  connector.setRoute(readers(1, { db2: quick.port, db3: slow.port, db4: frozen.port }), 1_000);
  const client = await stage.client(port);
  let hasEnded = false;
  client.socket.once("end", () => (hasEnded = true));
  client.say(SHORT_KEY);
  const isAsked = async (): Promise<Peer> => {
    const peer = await slow.server.next();
    return peer.heard(SHORT_KEY.length).then(() => peer, isAsked);
  };
  const asked = await isAsked();
  await stage.settled();
  expect(hasEnded).toBe(false);
  asked.socket.end();
  await stage.settled();
  expect(hasEnded).toBe(false);
  connector.setRoute(readers(1, { db2: quick.port, db3: slow.port }), 1_001);
  await inTime(client.ended, "the end of the request");
});

// Spec: SWITCH-2
test("a cancel request goes to the current primary while new connections are held, as long as the route proof is valid", async () => {
  const { server, port: serverPort } = await stage.server();
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, serverPort, 500), 1_000);
  await stage.session(port, server);
  connector.setRoute(holding(route(1, serverPort, 500)), 1_000);
  const held = await stage.client(port);
  held.say(startup());
  const client = await stage.client(port);
  client.say(SHORT_KEY);
  const asked = await server.next();
  await asked.heard(SHORT_KEY.length);
  expect(asked.bytes).toEqual(SHORT_KEY);
  asked.socket.end();
  await inTime(client.ended, "the end of the request");
  expect(connector.report().state).toBe("on-hold");

  stage.nowMs = 1_500;
  const late = await stage.client(port);
  late.say(SHORT_KEY);
  await stage.settled();
  expect(server.accepted).toHaveLength(2);
  connector.setRoute(holding(route(1, serverPort, 500)), 1_500);
  await (await server.next()).heard(SHORT_KEY.length);
  expect(held.count).toBe(0);
});

// Spec: DOOR-5
test("a cancel request's connection times out if a server never handles it", async () => {
  const { server, port: serverPort } = await stage.server();
  const { connector, port } = await stage.connector({ holdTimeoutMs: 100 });
  connector.setRoute(holding(route(1, serverPort)), 1_000);
  const client = await stage.client(port);
  client.say(SHORT_KEY);
  const silent = await server.next();
  await inTime(client.ended, "the end of the request");
  await inTime(silent.closed, "the end at the server");
  await stage.settled();
  expect(connector.report().active).toBe(0);
});
