/** The exchanges in which a keeper takes part, on streams that are split and damaged. Spec: KEEP-5 */
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { createSecureContext } from "node:tls";
import { describe, expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import { Channel } from "../../../../agent/connector/keep/channel.ts";
import {
  CACHING_SHA2,
  parseGreeting,
  hashParts,
  parseHandshakeResponse,
  NATIVE_PASSWORD,
  computeAuthResponse,
} from "../../../../agent/connector/keep/mysql/handshake.ts";
import { mysqlKeeping } from "../../../../agent/connector/keep/mysql/keeper.ts";
import { logIn as logInAtMysql } from "../../../../agent/connector/keep/mysql/login.ts";
import { PacketStream } from "../../../../agent/connector/keep/mysql/packets.ts";
import { MysqlQueries as MysqlQuestions } from "../../../../agent/connector/keep/mysql/queries.ts";
import { postgresKeeping } from "../../../../agent/connector/keep/postgres/keeper.ts";
import { logIn } from "../../../../agent/connector/keep/postgres/login.ts";
import { int16, int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { PostgresQueries } from "../../../../agent/connector/keep/postgres/queries.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { GSS_REQUEST, request, SSL_REQUEST, startup, upstream } from "./peers.ts";
import { damage, damaged, feed, GREETING, HELLO, helloOf, MYSQL_OK, packets, RUNS, sizes, WHOLE } from "./streams.ts";

/** From the file, and from the client. */
const [PASSWORD, TYPED] = ["filed-secret", "typed-secret"];
const OPTIONS = { passwordFor: () => PASSWORD, settings: [] };
const ENDS = { wakeClient: () => {}, refuse: () => {} };
const ask = (method: number, data = ""): Buffer => message("R", int32(method), data);
const WELCOME = [ask(0), message("S", "a\0b\0"), message("K", "pid-key!"), message("Z", "I")];
const SWITCH = `\xfemysql_native_password\0${"n".repeat(20)}\0`;
const EOF = "\xfe\0\0\x02\0";
const proofBy = (plugin: string): string =>
  computeAuthResponse(plugin, { password: Buffer.from(TYPED) }, Buffer.from("abcdefghijklmnopqrst")).toString("latin1");
const STORED = `'*${hashParts("sha1", hashParts("sha1", Buffer.from(TYPED))).toString("hex")}'`;

/** Of a client on the connector's host, with `client_tls`. */
function loginWithoutLine(server: Channel, client: Channel): Promise<unknown> {
  Object.defineProperties(client, { endsTls: { value: true }, isLocal: { value: true } });
  return mysqlKeeping({ passwordFor: () => undefined })
    .keeper(ENDS)
    .login(client, server);
}

interface Exchange {
  client?: Buffer[];
  server: Buffer[];
  run: (server: Channel, client: Channel) => Promise<unknown>;
  /** Without damage. */
  result: unknown;
}

const EXCHANGES: Record<string, Exchange> = {
  "a client's login at PostgreSQL": {
    client: [request(SSL_REQUEST), startup(), message("p", "first"), message("p", TYPED)],
    server: [Buffer.from("N"), ask(10, "SCRAM-SHA-256\0\0"), ask(11, "r=a"), ask(12, "v=b"), ...WELCOME],
    run: (server, client) => postgresKeeping(OPTIONS).keeper(ENDS).login(client, server),
    result: null,
  },
  "a login at PostgreSQL in which the client is asked for its password": {
    client: [request(GSS_REQUEST), startup(), message("p", `${TYPED}\0`)],
    server: [message("v", int32(0), int32(0)), ask(5, "salt"), ...WELCOME],
    run: (server, client) => {
      Object.defineProperties(client, { endsTls: { value: true }, isLocal: { value: true } });
      const keeping = postgresKeeping({ ...OPTIONS, passwordFor: () => undefined });
      return keeping.keeper(ENDS).login(client, server);
    },
    result: null,
  },
  "the connector's login at PostgreSQL": {
    server: [ask(5, "salt"), ask(3), ...WELCOME],
    run: (server) =>
      logIn(
        server,
        { packet: startup(), user: "app", database: "app", isReplication: false },
        { password: Buffer.from(PASSWORD) },
      ),
    result: { key: Buffer.from("pid-key!") },
  },
  "a query to PostgreSQL": {
    server: [message("D", int16(2), int32(1), "a", int32(2), "bc"), message("S", "a\0b\0"), message("Z", "I")],
    run: (server) => new PostgresQueries(server).runBatches([]),
    result: [{ rows: [["a", "bc"]] }],
  },
  "a client's login at MySQL": {
    client: [packets(1, HELLO), packets(3, TYPED)],
    server: [packets(0, GREETING), packets(2, SWITCH), packets(4, MYSQL_OK)],
    run: (server, client) => mysqlKeeping(OPTIONS).keeper(ENDS).login(client, server),
    result: null,
  },
  "a login at MySQL in which the client is asked for its password": {
    client: [packets(1, helloOf("pymysql", "1.1.0", proofBy(CACHING_SHA2))), packets(3, `${TYPED}\0`)],
    server: [packets(0, GREETING), packets(2, SWITCH), packets(4, MYSQL_OK)],
    run: loginWithoutLine,
    result: null,
  },
  "a login at MariaDB in which the server is asked for the hash": {
    client: [packets(1, helloOf("any", "1", proofBy(NATIVE_PASSWORD), NATIVE_PASSWORD))],
    server: [
      packets(0, GREETING.replace("8.4.0", "MariaDB")),
      packets(2, MYSQL_OK),
      packets(1, "\x01", "\x03def", EOF, `\x2b${STORED}`, EOF),
      packets(1, MYSQL_OK),
    ],
    run: loginWithoutLine,
    result: null,
  },
  "the connector's login at MySQL": {
    server: [packets(0, GREETING), packets(2, "\x01\x03", SWITCH), packets(5, MYSQL_OK)],
    run: (server) => {
      const [greeting, hello] = [
        parseGreeting(Buffer.from(GREETING, "latin1")),
        parseHandshakeResponse(Buffer.from(HELLO, "latin1")),
      ];
      if (!greeting) throw new Error("the first login cannot be read");
      return logInAtMysql(new PacketStream(server), { greeting, hello, secret: { password: Buffer.from(PASSWORD) } });
    },
    result: { connectionId: 7 },
  },
  "a query to MySQL": {
    server: [packets(1, "\x02", "\x03def", "\x03def", EOF, "\x01a\xfb", EOF)],
    run: (server) =>
      new MysqlQuestions(new PacketStream(server), { isMariadb: false, hasEof: true, hasAttributes: false }).tryQuery([
        "do",
      ]),
    result: [{ rows: [["a", null]] }],
  },
};

/** A peer that says `bytes`, one chunk in each turn of the event loop, and ends. */
function peer(bytes: Buffer, cuts: number[]): { channel: Channel; heard: Buffer[] } {
  const [chunks, heard]: [Buffer[], Buffer[]] = [[], []];
  feed(bytes, cuts, (chunk) => chunks.push(Buffer.from(chunk)));
  const stream = new Duplex({
    read: () => void setImmediate(() => stream.push(chunks.shift() ?? null)),
    write: (chunk: Buffer, _encoding, done) => {
      heard.push(chunk);
      done();
    },
  }) as Socket;
  const tls = { mode: "disable", context: createSecureContext } as const;
  const rules = { target: upstream("db1", 1), tls, mayPass: () => true, maxBytes: 1_048_576 };
  return { channel: new Channel({ link: { raw: stream, stream }, first: NOTHING, ...rules }), heard };
}

describe.each(Object.entries(EXCHANGES))("%s", (_title, exchange) => {
  const streams = [Buffer.concat(exchange.server), ...(exchange.client ? [Buffer.concat(exchange.client)] : [])];
  const play = async ([fromServer = NOTHING, fromClient = NOTHING]: Buffer[], cuts: number[]) => {
    const [server, client] = [peer(fromServer, cuts), peer(fromClient, cuts)];
    const outcome = await exchange.run(server.channel, client.channel).then(
      (result) => ({ result, logged: "" }),
      (error: Error) => ({ logged: error.message }),
    );
    const [toServer, toClient] = [server, client].map(({ heard }) => Buffer.concat(heard).toString("latin1"));
    return { ...outcome, toServer, toClient };
  };

  test("succeeds when the connector receives the messages byte by byte", async () => {
    expect(await play(streams, [1])).toMatchObject({ result: exchange.result });
  });

  test("has the same outcome however corrupted messages are split into chunks, and reveals no password", async () => {
    await fc.assert(
      fc.property(damage, sizes, async (changes, cuts) => {
        const changed = damaged(streams, changes);
        const whole = await play(changed, WHOLE);
        expect(await play(changed, cuts)).toEqual(whole);
        expect(`${whole.logged} ${whole.toClient}`).not.toContain("secret");
        // The file lets nobody in.
        expect(exchange.client ? whole.toServer : "").not.toContain(PASSWORD);
      }),
      RUNS,
    );
  });
});
