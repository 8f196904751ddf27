/** A server that refuses a login is well. One that is killed is reported at once, whatever it has refused before. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { errorResponse, inTime, type Peer, readers, route, Stage, startup } from "./peers.ts";

/** What the connector lets pass between two polls that it asks for. */
const SPACING_MS = 50;

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => {
  vi.useRealTimers();
  return stage.close();
});

/** Refuses a user called `bad`, after the first message of a login. */
function refuseWrong(peer: Peer): void {
  void refuse(peer);
}

async function refuse(peer: Peer): Promise<void> {
  await peer.heard(startup("bad").length);
  if (!peer.text.includes("bad")) return;
  peer.say("R");
  peer.socket.end(errorResponse("28P01"));
}

async function refusedLogin(port: number): Promise<void> {
  const client = await stage.client(port);
  client.say(startup("bad"));
  await inTime(client.ended, "the refusal");
  expect(client.text).toContain("C28P01");
  client.socket.end();
  await inTime(client.closed, "the close");
}

test("repeated wrong passwords trigger polls less and less often, but a killed server triggers one at once", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const { server, port: serverPort } = await stage.server(refuseWrong);
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, serverPort), 1_000);
  const { backend } = await stage.session(port, server);
  await refusedLogin(port);
  expect(stage.troubles).toBe(1);
  for (let count = 0; count < 40; count += 1) {
    vi.advanceTimersByTime(SPACING_MS);
    await refusedLogin(port);
  }
  expect(stage.troubles).toBeLessThan(8);

  vi.advanceTimersByTime(SPACING_MS);
  stage.nowMs += 2_000;
  const before = stage.troubles;
  backend.socket.end();
  await stage.settled();
  expect(stage.troubles).toBe(before + 1);
});

test("after a route change, the first refused login triggers a poll at once", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const { port: serverPort } = await stage.server(refuseWrong);
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, serverPort), 1_000);
  await refusedLogin(port);
  vi.advanceTimersByTime(SPACING_MS);
  connector.setRoute(route(2, serverPort), 1_001);
  await refusedLogin(port);
  expect(stage.troubles).toBe(2);
});

// Spec: READ-1
test("a replica that rejects a wrong password is not marked as failed, and still gets new readers", async () => {
  const first = await stage.server(refuseWrong);
  const second = await stage.server(refuseWrong);
  const { connector, port } = await stage.readOnlyConnector();
  connector.setRoute(readers(1, { db2: first.port, db3: second.port }), 1_000);
  await refusedLogin(port);
  await first.server.next();
  await stage.session(port, second.server);
  await stage.session(port, first.server);
  expect(connector.report().targets).toMatchObject([
    { member: "db2", active: 1 },
    { member: "db3", active: 1 },
  ]);
});
