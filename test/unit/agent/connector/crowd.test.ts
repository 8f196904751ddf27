/** Many clients have waited for a primary, and may be far away from it. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type Counterparty, type Peer, route, Stage, startup } from "./peers.ts";

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => {
  vi.useRealTimers();
  return stage.close();
});

async function crowd(port: number, count: number): Promise<Peer[]> {
  const clients: Peer[] = [];
  for (let index = 0; index < count; index += 1) {
    const client = await stage.client(port);
    client.say(startup());
    clients.push(client);
  }
  await stage.settled();
  return clients;
}

/** The next `count` connections to the server, when no more come before one of them is answered. */
async function letIn(server: Counterparty, count: number): Promise<Peer[]> {
  const peers: Peer[] = [];
  while (peers.length < count) peers.push(await server.next());
  await Promise.all(peers.map((peer) => peer.heard(startup().length)));
  await stage.settled();
  expect(server.accepted.at(-1)).toBe(peers.at(-1));
  return peers;
}

test.each([
  ["growing size, while responses stay as fast as the first", [120, 120, 130, 120, 120], [6, 12, 24, 48, 10]],
  ["constant size, if larger ones only take longer", [10, 20, 20, 20], [6, 12, 12, 12]],
])(
  "clients that waited in the connector for a primary are admitted in batches of %s",
  async (_name, answersMs, numbers) => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector();
    await crowd(port, 100);
    connector.setRoute(route(1, serverPort), 1_000);
    for (const [round, number] of numbers.entries()) {
      const peers = await letIn(server, number);
      stage.nowMs += answersMs[round] ?? 0;
      for (const peer of peers) peer.say("R");
    }
    expect(server.accepted.length).toBeGreaterThanOrEqual(numbers.reduce((all, number) => all + number));
  },
);

// Spec: DOOR-5
test("a client that waits in the connector past the hold time is refused only once the queue of waiting clients has stopped moving", async () => {
  const { server, port: serverPort } = await stage.server();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const { connector, port } = await stage.connector({ holdTimeoutMs: 1_000 });
  const pass = (ms: number): Promise<void> => {
    stage.nowMs += ms;
    vi.advanceTimersByTime(ms);
    return stage.settled();
  };
  const clients = await crowd(port, 10);
  const refused = (): number => clients.filter(({ text }) => text.includes("57P03")).length;
  await pass(900);
  connector.setRoute(route(1, serverPort), stage.nowMs);
  const [first] = await letIn(server, 6);
  await pass(900);
  expect(refused()).toBe(0);
  first?.say("R");
  await letIn(server, 2);
  await pass(999);
  expect(refused()).toBe(0);
  // Those who were let in stay: their server is only slow.
  await pass(1);
  expect(refused()).toBe(2);
});

// Spec: DOOR-5
test("a waiting client is not refused if its hold time ends while the connector is already connecting it to the server", async () => {
  const { server, port: serverPort } = await stage.server();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const { connector, port } = await stage.connector({ holdTimeoutMs: 1_000 });
  const [client] = await crowd(port, 1);
  vi.advanceTimersByTime(999);
  connector.setRoute(route(1, serverPort), stage.nowMs);
  vi.advanceTimersByTime(1);
  await stage.settled();
  expect(client?.text).toBe("");
  await letIn(server, 1);
});
