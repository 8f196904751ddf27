/** TLS that ends in the connector, with peers that say exactly what a test needs. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { Duplex } from "node:stream";
import { connect, type ConnectionOptions, createSecureContext, type TLSSocket } from "node:tls";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { ConnectorOptions } from "../../../../agent/connector/connector.ts";
import type { TlsMode } from "../../../../agent/connector/keep/channel.ts";
import { isFromThisHost } from "../../../../agent/connector/keep/client-tls.ts";
import { postgresKeeping } from "../../../../agent/connector/keep/postgres/keeper.ts";
import { int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { beginLogin, queueHandshake } from "../../../../agent/connector/keep/login-limits.ts";
import { proxyHeader } from "../../../../agent/connector/proxy-protocol.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { GOOD } from "../certificates.ts";
import {
  CANCEL_REQUEST,
  GSS_REQUEST,
  holding,
  inTime,
  Peer,
  readers,
  request,
  route,
  SSL_REQUEST,
  Stage,
  startup,
} from "./peers.ts";

const IDENTITY = { context: createSecureContext(GOOD), certificate: new X509Certificate(GOOD.cert) };
const WELCOME = Buffer.concat([message("R", int32(0)), message("Z", "I")]);
const SCRAM = message("R", int32(10), "SCRAM-SHA-256\0\0");
const QUERY = message("Q", "select\0");

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

interface Setup extends Partial<ConnectorOptions> {
  mode?: TlsMode;
  endsTls?: boolean;
}

async function start({ mode = "disable", endsTls = true, ...options }: Setup = {}) {
  const keeping = {
    protocol: postgresKeeping({ passwordFor: () => undefined, settings: [] }),
    tls: { mode, context: createSecureContext },
    ...(endsTls && { clientTls: { isRequired: false, identity: () => IDENTITY } }),
  };
  const { server, port: serverPort } = await stage.server();
  const { connector, port: readOnlyPort, readWritePort: port } = await stage.readOnlyConnector({ keeping, ...options });
  const writers = route(1, serverPort);
  connector.setRoutes([readers(1, {}), writers], stage.nowMs);
  return { connector, port, readOnlyPort, server, writers };
}

/** A client's TLS, whose records pass through `edit` on their way out. */
function encrypt({ socket }: Peer, options: ConnectionOptions = {}, edit = (bytes: Buffer) => bytes): Peer {
  const between = new Duplex({
    read: () => {},
    write: (chunk: Buffer, _encoding, done) => void socket.write(edit(chunk), () => done()),
    final: (done) => void socket.end(done),
  });
  socket.on("data", (chunk) => between.push(chunk)).on("end", () => between.push(null));
  return new Peer(connect({ socket: between, rejectUnauthorized: false, ...options }));
}

async function agreed(port: number): Promise<Peer> {
  const raw = await stage.client(port);
  raw.say(request(SSL_REQUEST));
  expect(await raw.heard(1)).toBe("S");
  return raw;
}

async function loggedIn({ port, server }: Awaited<ReturnType<typeof start>>, options: ConnectionOptions = {}) {
  const raw = await agreed(port);
  const client = encrypt(raw, options);
  client.say(startup());
  const backend = await server.next();
  await backend.heard(startup().length);
  backend.say(WELCOME);
  await client.heard(WELCOME.length);
  return { raw, client, backend };
}

const gone = ({ ended, closed }: Peer) => inTime(Promise.race([ended, closed]), "the end of the connection");

// Spec: TLS-2
describe("a client whose TLS ends in the connector", () => {
  test("can still start TLS after the connector has declined its request for GSSAPI encryption", async () => {
    const raw = await stage.client((await start()).port);
    raw.say(Buffer.concat([request(GSS_REQUEST), request(SSL_REQUEST)]));
    expect(await raw.heard(2)).toBe("NS");
  });

  test("is disconnected if it sends data before the handshake, and that data never reaches the server", async () => {
    const { port, server } = await start();
    const raw = await stage.client(port);
    raw.say(Buffer.concat([request(SSL_REQUEST), startup(), QUERY]));
    await gone(raw);
    expect(server.accepted).toEqual([]);
  });

  test("is refused if it starts TLS without an SSLRequest and does not name the ALPN protocol 'postgresql'", async () => {
    const { port, server } = await start();
    const nameless = encrypt(await stage.client(port));
    await gone(nameless);
    expect(nameless.text).toContain("needs the ALPN protocol");
    await gone(encrypt(await stage.client(port), { ALPNProtocols: ["h2"] }));
    expect(server.accepted).toEqual([]);
    encrypt(await stage.client(port), { ALPNProtocols: ["postgresql"] }).say(startup());
    expect(await (await server.next()).heard(1)).toBe(startup().toString("latin1"));
  });

  test("is refused TLS 1.1", async () => {
    const old = { minVersion: "TLSv1.1", maxVersion: "TLSv1.1", ciphers: "DEFAULT@SECLEVEL=0" } as const;
    const client = encrypt(await agreed((await start()).port), old);
    expect((await inTime(client.closed, "the close")).error).toMatch(/PROTOCOL_VERSION/);
  });

  test("loses its session when it renegotiates", async () => {
    const { client, backend } = await loggedIn(await start(), { maxVersion: "TLSv1.2" });
    (client.socket as TLSSocket).renegotiate({}, () => {});
    await gone(backend);
    expect(backend.count).toBe(startup().length);
  });

  test("loses its session after a corrupted TLS record", async () => {
    const { raw, backend } = await loggedIn(await start());
    raw.say(Buffer.concat([Buffer.of(0x17, 3, 3, 0, 32), Buffer.alloc(32)]));
    await Promise.all([gone(backend), gone(raw)]);
    expect(backend.count).toBe(startup().length);
  });

  test("still receives the response after a half-close", async () => {
    const { client, backend } = await loggedIn(await start());
    client.socket.end(QUERY);
    await inTime(backend.ended, "the end");
    expect(backend.bytes).toEqual(Buffer.concat([startup(), QUERY]));
    const answer = message("d", "x".repeat(4_000_000));
    backend.socket.end(answer);
    await gone(client);
    expect(client.bytes.equals(Buffer.concat([WELCOME, answer]))).toBe(true);
  });

  // Spec: DOOR-2
  test("is paused while the connector has no valid proof", async () => {
    const started = await start();
    const { client, backend } = await loggedIn(started);
    stage.nowMs += started.writers.validMs;
    client.say(QUERY);
    backend.say(message("N"));
    await stage.settled();
    expect([backend.count, client.count]).toEqual([startup().length, WELCOME.length]);
    started.connector.setRoute(started.writers, stage.nowMs);
    await Promise.all([backend.heard(startup().length + QUERY.length), client.heard(WELCOME.length + 5)]);
  });

  test("can send a cancel request while the connector holds new clients, and gets the error over TLS if its own wait times out", async () => {
    const { connector, port, server, writers } = await start({ holdTimeoutMs: 1_000 });
    connector.setRoute(holding(writers), stage.nowMs + 1);
    const cancel = request(CANCEL_REQUEST, Buffer.alloc(36, 7));
    encrypt(await agreed(port)).socket.end(cancel);
    expect(await (await server.next()).heard(cancel.length)).toBe(cancel.toString("latin1"));
    const client = encrypt(await agreed(port));
    client.say(startup());
    await gone(client);
    expect(client.text).toContain("57P03");
  });

  // Spec: READ-3
  test("gets a read-only session when the readers' port leads it to the primary", async () => {
    const { readOnlyPort, server } = await start({ readOnlyFallback: true });
    encrypt(await agreed(readOnlyPort)).say(startup());
    expect(await (await server.next()).heard(1)).toContain("default_transaction_read_only\0on");
  });

  test("never has altered bytes forwarded to the server, wherever its records are corrupted", async () => {
    const { connector, port, server } = await start();
    await fc.assert(
      fc.property(fc.nat(2), fc.nat(), fc.integer({ min: 1, max: 255 }), async (write, at, flip) => {
        const raw = await agreed(port);
        let writes = 0;
        const client = encrypt(raw, {}, (bytes) => {
          if (writes++ !== write) return bytes;
          return Buffer.from(bytes.map((byte, index) => (index === at % bytes.length ? byte ^ flip : byte)));
        });
        client.say(startup());
        await stage.settled();
        raw.socket.destroy();
      }),
      { numRuns: 60 },
    );
    await vi.waitFor(() => expect(connector.report().active).toBe(0), 3_000);
    expect(server.accepted.filter(({ count, bytes }) => count > 0 && !bytes.equals(startup()))).toEqual([]);
  });
});

// Spec: TLS-3
describe("a client without TLS", () => {
  test.each([
    { acceptProxy: false, asked: message("R", int32(3)) },
    { acceptProxy: true, asked: SCRAM },
  ])(
    "is asked for its clear-text password if it is local, unless the connector is behind a load balancer (accept_proxy: $acceptProxy)",
    async ({ acceptProxy, asked }) => {
      const { port, server } = await start({ acceptProxy });
      const client = await stage.client(port);
      client.say(Buffer.concat([...(acceptProxy ? [proxyHeader(client.socket)] : []), startup()]));
      const backend = await server.next();
      await backend.heard(1);
      backend.say(SCRAM);
      expect(await client.heard(1)).toBe(asked.toString("latin1"));
    },
  );

  test.each([
    ["::ffff:127.0.0.1", "::ffff:127.0.0.2", true],
    ["192.0.2.1", "192.0.2.1", true],
    ["192.0.2.127", "192.0.2.1", false],
    ["::1:2", "::3", false],
  ])(
    "that connects from %s to %s counts as local to the connector's host: %s",
    (remoteAddress, localAddress, isLocal) => {
      expect(isFromThisHost({ remoteAddress, localAddress })).toBe(isLocal);
    },
  );
});

// Spec: TLS-1
describe("with server_tls = require, a server without TLS receives only the TLS request", () => {
  const long = Buffer.concat([int32(10_004), startup().subarray(4)], 10_004);
  test.each([
    { who: "a client", said: startup(), told: "the server offers no TLS" },
    { who: "a reader on the primary", said: startup(), told: "the server offers no TLS", isReader: true },
    { who: "a client, if the server speaks first", said: startup(), told: "the server offers no TLS", isEager: true },
    { who: "a client with an oversized startup packet", said: long, told: "invalid startup packet" },
    { who: "a cancel request", said: request(CANCEL_REQUEST, Buffer.alloc(8)), told: "" },
  ])("when the connection comes from $who", async ({ said, told, isReader, isEager }) => {
    const { port, readOnlyPort, server } = await start({ mode: "require", endsTls: false, readOnlyFallback: true });
    const client = await stage.client(isReader ? readOnlyPort : port);
    if (isEager) {
      (await server.next()).say("N");
      await stage.settled();
    } else server.server.on("connection", (socket) => void once(socket, "data").then(() => socket.write("N"), String));
    for (const early of isEager ? [] : server.accepted) early.socket.once("data", () => early.say("N"));
    client.say(said);
    await gone(client);
    expect(client.text).toContain(told);
    const heard = server.accepted.map(({ bytes }) => bytes.toString("hex"));
    expect(heard.filter((bytes) => bytes !== "" && bytes !== request(SSL_REQUEST).toString("hex"))).toEqual([]);
  });
});

// Spec: TLS-4
describe("unauthenticated clients", () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  test("are disconnected after a minute, and the oldest is disconnected at once if there are more than 2,000", () => {
    const closed: number[] = [];
    const ends = Array.from({ length: 2_001 }, (_, number) => beginLogin(() => closed.push(number)));
    expect(closed).toEqual([0]);
    for (const end of ends.slice(2)) end();
    vi.advanceTimersByTime(60_000);
    expect(closed).toEqual([0, 1]);
  });

  test("are limited in their concurrent TLS handshakes, and a slow handshake is aborted only if another client waits for its turn", () => {
    const [begun, closed]: [number[], number[]] = [[], []];
    const ends: (() => void)[] = [];
    const queue = (number: number): void => {
      const close = (): void => {
        closed.push(number);
        ends[number]?.();
      };
      ends.push(queueHandshake({ begin: () => begun.push(number), close }));
    };
    for (let number = 0; number < 32; number += 1) queue(number);
    vi.advanceTimersByTime(3_000);
    queue(32);
    expect([begun.length, closed]).toEqual([32, []]);
    vi.advanceTimersByTime(3_000);
    expect([begun.length, closed]).toEqual([33, [0]]);
    for (const end of ends) end();
  });
});
