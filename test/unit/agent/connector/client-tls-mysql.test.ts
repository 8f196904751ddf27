/** Logins of MariaDB and MySQL at a connector that ends TLS, with peers that say exactly what a test needs. */
import { X509Certificate } from "node:crypto";
import { Duplex } from "node:stream";
import { connect, createSecureContext } from "node:tls";
import { afterEach, beforeEach, expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import type { TlsMode } from "../../../../agent/connector/keep/channel.ts";
import { PasswordPrompter } from "../../../../agent/connector/keep/mysql/password-prompter.ts";
import { ChangeOfUser } from "../../../../agent/connector/keep/mysql/change-of-user.ts";
import { CLIENT_SSL, parseGreeting } from "../../../../agent/connector/keep/mysql/handshake.ts";
import { mysqlKeeping } from "../../../../agent/connector/keep/mysql/keeper.ts";
import { withCertificateProof } from "../../../../agent/connector/keep/mysql/stored-hashes.ts";
import { MYSQL_PROTOCOL } from "../../../../agent/connector/protocol/mysql.ts";
import { proxyHeader } from "../../../../agent/connector/proxy-protocol.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { GOOD } from "../certificates.ts";
import { inTime, Peer, route, Stage } from "./peers.ts";
import { damage, damaged, GREETING, HELLO, helloOf, MYSQL_OK, packets, RUNS } from "./streams.ts";

const IDENTITY = { context: createSecureContext(GOOD), certificate: new X509Certificate(GOOD.cert) };
const WITH_TLS = HELLO.replace("\x82", "\x8a");
const SSL_REQUEST = packets(1, WITH_TLS.slice(0, 32));
const ACCEPTED = packets(2, "\x01\x03", MYSQL_OK);
const GREETING_BYTES = packets(0, GREETING).length;

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

interface Setup {
  mode?: TlsMode;
  isRequired?: boolean;
  acceptProxy?: boolean;
}

/** Before a server without TLS. Returns what opens a connection, up to the greeting. */
async function start({ mode = "disable", isRequired = false, acceptProxy = false }: Setup = {}) {
  const keeping = {
    protocol: mysqlKeeping({ passwordFor: () => undefined }),
    tls: { mode, context: createSecureContext },
    clientTls: { isRequired, identity: () => IDENTITY },
  };
  const { server, port: serverPort } = await stage.server((peer) => peer.say(packets(0, GREETING)));
  const { connector, port } = await stage.connector({ protocol: MYSQL_PROTOCOL, keeping, acceptProxy });
  connector.setRoute(route(1, serverPort), stage.nowMs);
  return async (): Promise<{ client: Peer; backend: Peer }> => {
    const client = await stage.client(port);
    if (acceptProxy) client.say(proxyHeader(client.socket));
    await client.heard(GREETING_BYTES);
    return { client, backend: await server.next() };
  };
}

/** The request for TLS and the beginning of the handshake go out in one chunk. */
function encrypt({ socket }: Peer): Peer {
  let request = SSL_REQUEST;
  const between = new Duplex({
    read: () => {},
    write: (chunk: Buffer, _encoding, done) => {
      socket.write(Buffer.concat([request, chunk]), () => done());
      request = NOTHING;
    },
  });
  socket.on("data", (chunk) => between.push(chunk)).on("end", () => between.push(null));
  return new Peer(connect({ socket: between, rejectUnauthorized: false }));
}

const gone = ({ ended, closed }: Peer) => inTime(Promise.race([ended, closed]), "the end of the connection");

// Spec: TLS-2, TLS-3
test("the connector asks a TLS client for its password only after the server has answered the client's login packet", async () => {
  const { client: raw, backend } = await (await start())();
  const client = encrypt(raw);
  client.say(packets(2, WITH_TLS));
  expect(await backend.heard(4 + HELLO.length)).toBe(packets(1, HELLO).toString("latin1"));
  await stage.settled();
  expect(client.count).toBe(0);
  backend.say(ACCEPTED);
  await client.heard(6);
  client.say(packets(4, "secret\0"));
  await client.heard(10 + MYSQL_OK.length);
  expect(client.bytes).toEqual(Buffer.concat([packets(3, "\x01\x04"), packets(5, MYSQL_OK)]));
  expect(backend.text).not.toContain("secret");
});

// Spec: TLS-2
test("a login packet that a client sends between its TLS request and the TLS handshake does not reach the server", async () => {
  const { client, backend } = await (await start())();
  client.say(Buffer.concat([SSL_REQUEST, packets(2, WITH_TLS)]));
  await gone(backend);
  expect(backend.count).toBe(0);
});

// Spec: TLS-1
test.each([
  ["disable", false, true],
  ["prefer", false, false],
  ["prefer", true, true],
] as const)(
  "whether the connector offers clients TLS when the server has none (server_tls: %s, client TLS required: %s) is %s",
  async (mode, isRequired, is) => {
    const { client } = await (await start({ mode, isRequired }))();
    expect(parseGreeting(client.bytes.subarray(4))?.flags).toBe(0x8_82_01 | (is ? CLIENT_SSL : 0));
  },
);

// Spec: TLS-1
test.each([
  ["prefer", true, "the session is encrypted"],
  ["require", false, "server_tls is require"],
] as const)(
  "with server_tls %s and client TLS %s, nothing is sent to a server without TLS",
  async (mode, hasTls, why) => {
    const { client: raw, backend } = await (await start({ mode }))();
    const client = hasTls ? encrypt(raw) : raw;
    client.say(hasTls ? packets(2, WITH_TLS) : packets(1, HELLO));
    await Promise.all([gone(client), gone(backend)]);
    expect([client.text, backend.count]).toEqual([expect.stringContaining(why), 0]);
  },
);

// Spec: TLS-3
test("a local MySQL client without TLS is asked for its password only if its driver is known and has not hung up when asked before", async () => {
  const isAsked = async (open: Awaited<ReturnType<typeof start>>, version: string): Promise<boolean> => {
    const { client, backend } = await open();
    client.say(packets(1, helloOf("MariaDB Connector/J", version)));
    await backend.heard(1);
    backend.say(ACCEPTED);
    const heard = await client.heard(GREETING_BYTES + ACCEPTED.length);
    client.socket.end();
    await gone(backend);
    return heard.includes("dialog");
  };
  const open = await start();
  expect([await isAsked(open, "9.0.0"), await isAsked(open, "2.7.6"), await isAsked(open, "2.7.6")]).toEqual([
    false,
    true,
    false,
  ]);
  expect(await isAsked(await start({ acceptProxy: true }), "2.7.6")).toBe(false);
});

test("the connector removes or replaces the TLS certificate's proof in a MariaDB server's OK packet, and keeps the rest of the packet", () => {
  const ok = (more: string): Buffer => Buffer.from(MYSQL_OK + more, "latin1");
  const [voucher, changes] = [`\x41\x01${"A".repeat(64)}`, "\x06\x01\x04\x03app"];
  expect(withCertificateProof(ok(voucher))).toEqual(ok(""));
  expect(withCertificateProof(ok(voucher + changes))).toEqual(ok(`\0${changes}`));
  expect(withCertificateProof(ok(`\0${changes}`))).toEqual(ok(`\0${changes}`));
  expect(withCertificateProof(ok(voucher + changes), Buffer.from("\x01B"))).toEqual(ok(`\x02\x01B${changes}`));
});

test("a corrupted COM_CHANGE_USER exchange throws no exception, and reveals no password to the client", async () => {
  const turns = [
    packets(0, "\x11other\0\0\0"),
    packets(1, `\xfecaching_sha2_password\0${"n".repeat(20)}\0`),
    packets(2, "proof"),
    packets(3, "\x01\x04"),
    packets(4, "secret\0"),
    packets(5, "\x01no key"),
  ];
  const play = async (chunks: Buffer[]): Promise<string> => {
    const heard: Buffer[] = [];
    const writeToClient = (bytes: Buffer): void => void heard.push(bytes);
    const filter: ChangeOfUser = new ChangeOfUser({
      inner: null,
      ends: { wakeClient: () => void filter.toServer(NOTHING), refuse: writeToClient },
      writeToClient,
      isEncrypted: { client: true, server: false },
      prompter: new PasswordPrompter(),
      certificateProofFor: () => undefined,
    });
    for (const [turn, chunk] of chunks.entries()) {
      if (turn % 2 === 0) filter.toServer(chunk);
      else writeToClient(filter.toClient(chunk));
      await new Promise(setImmediate);
    }
    return Buffer.concat(heard).toString("latin1");
  };
  expect(await play(turns)).toContain("could not pass the change of user on");
  await fc.assert(
    fc.property(damage, async (changes) => {
      expect(await play(damaged(turns, changes))).not.toContain("secret");
    }),
    RUNS,
  );
});
