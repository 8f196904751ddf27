/** Which sessions a connector expects a switch to cut, and which it then counts. Spec: KEEP-3, KEEP-6 */
import { createSecureContext } from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import type { ConnectorOptions } from "../../../../agent/connector/connector.ts";
import { Forecast } from "../../../../agent/connector/forecast.ts";
import { postgresKeeping } from "../../../../agent/connector/keep/postgres/keeper.ts";
import { int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { TerminationDetector } from "../../../../agent/connector/termination-detector.ts";
import { errorResponse, holding, inTime, readers, request, route, SSL_REQUEST, Stage, startup } from "./peers.ts";

const POLL = { timeout: 20_000 };
const record = (bytes: number): Buffer => Buffer.concat([Buffer.of(0x17, 3, 3, 0, bytes), Buffer.alloc(bytes)]);
const [DATA, ALERT] = [record(120), record(19)];

async function begin(options: Partial<ConnectorOptions> = {}) {
  const stage = new Stage();
  onTestFinished(() => stage.close());
  const keeping = {
    protocol: postgresKeeping({ passwordFor: () => "secret", settings: [] }),
    tls: { mode: "prefer", context: createSecureContext } as const,
  };
  const ports = await stage.readOnlyConnector({ keeping, readOnlyFallback: true, ...options });
  const { server, port } = await stage.server();
  const { connector } = ports;
  connector.setRoute(route(1, port), stage.nowMs);
  /** `answer`: whether the server answers the request for TLS. */
  const connect = async (to: number, answer = true) => {
    const client = await stage.client(to);
    client.say(request(SSL_REQUEST));
    const backend = await server.next();
    await backend.heard(8);
    if (answer) backend.say("S");
    await client.heard(Number(answer));
    return { client, backend };
  };
  const wouldCut = () => connector.report().forecast?.wouldCut;
  return {
    stage,
    connector,
    serverPort: port,
    writers: ports.readWritePort,
    readersPort: ports.port,
    connect,
    wouldCut,
  };
}

test("the connector's forecast of sessions that a switch would cut lists readers under their replica, and omits unfinished logins", async () => {
  const { stage, connector, serverPort, writers, readersPort, connect, wouldCut } = await begin();
  const [leaving] = [await connect(writers), await connect(writers), await connect(writers, false)];
  connector.setRoute(readers(1, { db2: serverPort }), stage.nowMs);
  await connect(readersPort);
  const reader = { reason: "client-tls", count: 1, target: "db2" };
  await expect.poll(wouldCut, POLL).toEqual([{ reason: "client-tls", count: 2 }, reader]);
  leaving.client.socket.end();
  await expect.poll(wouldCut, POLL).toEqual([{ reason: "client-tls", count: 1 }, reader]);
});

test("the forecast of sessions that a switch would cut counts a client that starts with direct TLS as a TLS session", async () => {
  const { stage, connector, writers, wouldCut } = await begin();
  const { port } = await stage.server((peer) => peer.socket.once("data", () => peer.say("hello")));
  connector.setRoute(route(2, port), stage.nowMs);
  (await stage.client(writers)).say(Buffer.of(0x16, 3, 1, 0, 1, 1));
  await expect.poll(wouldCut, POLL).toEqual([{ reason: "client-tls", count: 1 }]);
});

test("without keep_sessions the connector forecasts that a switch would cut every session", async () => {
  const { connector, writers, connect } = await begin({ keeping: undefined });
  await connect(writers);
  const forecast = { keepsSessions: false, wouldCut: [{ reason: "not-kept", count: 1 }] };
  await expect.poll(() => connector.report().forecast, POLL).toEqual(forecast);
});

test("during a switch, the connector counts a session as cut if the server terminates it, but not if the client disconnects", async () => {
  const { stage, connector, serverPort, writers, connect } = await begin();
  const [dismissed, leaving] = [await connect(writers), await connect(writers)];
  connector.setRoute({ ...holding(route(1, serverPort)), switchTo: "db2" }, stage.nowMs);
  dismissed.backend.say(Buffer.concat([DATA, ALERT]));
  await dismissed.client.heard(1 + DATA.length + ALERT.length);
  leaving.client.say(DATA);
  await leaving.backend.heard(8 + DATA.length);
  leaving.backend.say(ALERT);
  await leaving.client.heard(1 + ALERT.length);
  for (const { client, backend } of [dismissed, leaving]) {
    client.socket.end();
    await inTime(backend.ended, "the client's end");
    backend.socket.end();
    await inTime(client.closed, "the server's end");
  }
  await expect.poll(() => connector.report().active, POLL).toBe(0);
  expect(connector.report().sessions?.cut).toEqual([{ reason: "client-tls", count: 1 }]);
});

test("the connector forecasts that a switch would cut a read-only session on the primary, and counts the session as cut after the switch", async () => {
  const { stage, connector, serverPort, readersPort } = await begin();
  const { server, port } = await stage.server();
  connector.setRoutes([readers(2, {}), route(2, port)], stage.nowMs);
  const client = await stage.client(readersPort);
  client.say(startup());
  const backend = await server.next();
  await backend.heard(8);
  backend.say("N");
  await backend.heard(8 + startup().length);
  backend.say(Buffer.concat([message("R", int32(0)), message("Z", "I")]));
  await client.heard(1);
  const cut = [{ reason: "not-supported", count: 1 }];
  await expect.poll(() => connector.report().forecast?.wouldCut, POLL).toEqual(cut);
  connector.setRoute({ ...holding(route(2, port)), switchTo: "db2" }, stage.nowMs);
  connector.setRoute(route(3, serverPort, 60_000, "db2"), stage.nowMs);
  expect(connector.report().sessions?.cut).toEqual(cut);
});

/** The server's bytes, the client's, or a silence in ms. */
type Step = Buffer | "client" | number;

test.for<[string, boolean, Step[], boolean]>([
  ["an idle session is sent something", true, [100, DATA, "client"], true],
  [
    "an idle session is sent something, and the server answers the client's goodbye",
    true,
    [100, DATA, "client", ALERT],
    true,
  ],
  ["a statement is answered, and TLS ended", true, ["client", DATA, ALERT], true],
  ["a slow statement is answered, and the client leaves", true, ["client", 100, DATA, DATA, "client", ALERT], false],
  ["an answer was under way when the switch began", true, [1, DATA, "client", ALERT], false],
  ["the session goes on after a notification", true, [100, DATA, "client", DATA, "client", ALERT], false],
  ["the server terminates it", false, ["client", errorResponse("57P01"), "client"], true],
  ["the server says something else", false, [100, errorResponse("57014"), "client"], false],
])(
  "the connector detects whether the server or the client ended a session, in the case where %s",
  ([, isEncrypted, steps, areServers]) => {
    let nowMs = 0;
    const words = new TerminationDetector(isEncrypted, () => nowMs);
    for (const step of steps) {
      if (typeof step === "number") nowMs += step;
      else if (step === "client") words.fromClient();
      else words.fromServer(step);
    }
    expect(words.isTerminatedByServer).toBe(areServers);
  },
);

test("the forecast of cut sessions examines many sessions in short slices, however often it is read", () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const clock = vi.spyOn(performance, "now");
  let looks = 0;
  // Each look takes 10 µs.
  clock.mockImplementation(() => Date.now() - 1e12 + looks / 100);
  onTestFinished(() => clock.mockRestore());
  const forecast = new Forecast(function* () {
    for (let session = 0; session < 10_000; session += 1) {
      looks += 1;
      yield session % 2 === 0 ? { reason: "client-tls" } : null;
    }
  });
  expect([forecast.read(), forecast.read()]).toEqual([[], []]);
  expect(looks).toBeLessThan(250);
  vi.runAllTimers();
  expect([forecast.read(), looks]).toEqual([
    [{ reason: "client-tls", count: 5_000 }],
    expect.toSatisfy((n) => n < 10_250),
  ]);
});
