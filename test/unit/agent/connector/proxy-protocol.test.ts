/** The PROXY protocol on both sides of a connector, over real sockets. With HAProxy: test/servers/connector/proxy-protocol.shard.test.ts. */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { proxyHeader, readProxyHeader } from "../../../../agent/connector/proxy-protocol.ts";
import { inTime, type Peer, route, SSL_REQUEST, request, Stage, startup } from "./peers.ts";
import { fc } from "../../../tools/fuzz/property.ts";

const SIGNATURE = "0d0a0d0a000d0a515549540a";
/** TCP over IPv4 from 192.0.2.7:50000 to 192.0.2.1:5432, with a TLV of the load balancer's own. */
const HEADER = Buffer.from(`${SIGNATURE}21110013c0000207c0000201c3501538ea0004deadbeef`, "hex");
const LOCAL = Buffer.from(`${SIGNATURE}20000000`, "hex");
const ANSWER = "R";

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

/** What a server hears before the startup packet. */
async function headerAt(backend: Peer, length: number): Promise<Buffer> {
  await backend.heard(length + startup().length);
  expect(backend.bytes.subarray(length)).toEqual(startup());
  return backend.bytes.subarray(0, length);
}

/** A TCP header over IPv4 from one port of this host to another. */
function loopbackHeader(from: number | undefined, to: number): Buffer {
  const ports = [from ?? 0, to].map((port) => port.toString(16).padStart(4, "0")).join("");
  return Buffer.from(`${SIGNATURE}2111000c7f0000017f000001${ports}`, "hex");
}

describe("the PROXY protocol from the connector to a server", () => {
  test("the client's address is sent before the client's first byte", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector({ sendProxy: true });
    connector.setRoute(route(1, serverPort), 1_000);
    const client = await stage.client(port);
    client.say(startup());
    const backend = await server.next();
    expect(await headerAt(backend, 28)).toEqual(loopbackHeader(client.socket.localPort, port));
    backend.say(ANSWER);
    expect(await client.heard(1)).toBe(ANSWER);
  });

  test("the header is sent again on a retry, to the configured port", async () => {
    const { server, port: poolerPort } = await stage.server();
    const { connector, port } = await stage.connector({ sendProxy: poolerPort });
    connector.setRoute(route(1, 1), 1_000);
    const client = await stage.client(port);
    client.say(startup());
    const first = await server.next();
    await headerAt(first, 28);
    first.socket.end();
    const second = await server.next();
    expect(await headerAt(second, 28)).toEqual(loopbackHeader(client.socket.localPort, port));
    expect(stage.logged).toContain("a server failed a client");
  });
});

describe("the PROXY protocol from a load balancer to the connector", () => {
  test("the header is stripped, however it is split and whatever follows it", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector({ acceptProxy: true });
    connector.setRoute(route(1, serverPort), 1_000);
    const client = await stage.client(port);
    client.say(HEADER.subarray(0, 5));
    await stage.settled();
    expect(server.accepted).toEqual([]);
    client.say(Buffer.concat([HEADER.subarray(5), startup()]));
    const backend = await server.next();
    await headerAt(backend, 0);
    backend.say(ANSWER);
    expect(await client.heard(1)).toBe(ANSWER);
    client.say("question");
    expect(await backend.heard(startup().length + 8)).toContain("question");
    expect(connector.report()).toMatchObject({ created: 1, active: 1 });
  });

  test("the header is forwarded unchanged if send_proxy is set", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector({ acceptProxy: true, sendProxy: true });
    connector.setRoute(route(1, serverPort), 1_000);
    const client = await stage.client(port);
    client.say(Buffer.concat([HEADER, startup()]));
    expect(await headerAt(await server.next(), HEADER.length)).toEqual(HEADER);
  });

  test("a connection with a LOCAL header is forwarded with the load balancer's own address", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector({ acceptProxy: true, sendProxy: true });
    connector.setRoute(route(1, serverPort), 1_000);
    const client = await stage.client(port);
    client.say(Buffer.concat([LOCAL, startup()]));
    expect(await headerAt(await server.next(), 28)).toEqual(loopbackHeader(client.socket.localPort, port));
  });

  test("a client without a header is refused with an explanation", async () => {
    const { server, port: serverPort } = await stage.server();
    const { connector, port } = await stage.connector({ acceptProxy: true });
    connector.setRoute(route(1, serverPort), 1_000);
    const client = await stage.client(port);
    client.say(request(SSL_REQUEST));
    expect(await client.heard(1)).toBe("N");
    client.say(startup());
    client.socket.end();
    await inTime(client.closed, "the close of the client");
    expect(client.text).toMatch(/^NE.*serves clients of its load balancer alone.*accept_proxy/s);
    expect(server.accepted).toEqual([]);
    expect(stage.logged.join()).toContain("without a PROXY header");
  });

  test("a closing connector does not wait for an incomplete header", async () => {
    const { connector, port } = await stage.connector({ acceptProxy: true });
    const client = await stage.client(port);
    client.say(HEADER.subarray(0, 5));
    await stage.settled();
    await inTime(connector.close(), "the end of the connector");
    await inTime(client.ended, "the end at the client");
    expect(client.text).toBe("");
  });
});

describe("a PROXY protocol header", () => {
  test.each([
    ["::ffff:192.0.2.7", "::ffff:192.0.2.1", "2111000cc0000207c0000201c3501538"],
    ["192.0.2.7", "192.0.2.1", "2111000cc0000207c0000201c3501538"],
    ["2001:db8::7", "::1", `2121002420010db8${"0".repeat(22)}07${"0".repeat(30)}01c3501538`],
    ["fe80::1%eth0", "fe80::a:2%eth0", `21210024fe80${"0".repeat(26)}01fe80${"0".repeat(20)}000a0002c3501538`],
  ])("encodes the client %s and the local address %s", (remoteAddress, localAddress, expected) => {
    const header = proxyHeader({ remoteAddress, remotePort: 50_000, localAddress, localPort: 5_432 });
    expect(header.toString("hex")).toBe(SIGNATURE + expected);
    expect(readProxyHeader(header)).toEqual({ kind: "header", length: header.length, namesClient: true });
  });

  test("has no address if the client has disconnected", () => {
    expect(proxyHeader({ remoteAddress: undefined, remotePort: undefined })).toEqual(LOCAL);
  });

  test.each([
    ["a startup packet", startup()],
    ["version 1", Buffer.from("PROXY TCP4 192.0.2.7 192.0.2.1 50000 5432\r\n")],
    ["another version", Buffer.from(`${SIGNATURE}31110000`, "hex")],
    ["an unknown command", Buffer.from(`${SIGNATURE}22110000`, "hex")],
    ["an unknown family", Buffer.from(`${SIGNATURE}2141000c`, "hex")],
    ["too short a length", Buffer.from(`${SIGNATURE}2111000b`, "hex")],
  ])("is reported as missing for: %s", (_name, bytes) => expect(readProxyHeader(bytes)).toEqual({ kind: "missing" }));

  test("counts as incomplete until its last byte has arrived", () => {
    for (let at = 0; at < HEADER.length; at += 1)
      expect(readProxyHeader(HEADER.subarray(0, at)).kind).toBe("incomplete");
    expect(readProxyHeader(Buffer.concat([HEADER, startup()]))).toMatchObject({ length: HEADER.length });
  });

  test("is never reported as longer than the bytes received", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), (tail) => {
        const bytes = Buffer.concat([Buffer.from(SIGNATURE, "hex"), tail]);
        const found = readProxyHeader(bytes);
        expect(found.kind === "header" ? found.length : 0).toBeLessThanOrEqual(bytes.length);
      }),
    );
  });
});
