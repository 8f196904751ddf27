/** What a kept session costs when a peer does not read, or does not stop. Spec: KEEP-5 */
import { createSecureContext } from "node:tls";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import { mysqlKeeping } from "../../../../agent/connector/keep/mysql/keeper.ts";
import { PostgresActivity } from "../../../../agent/connector/keep/postgres/activity.ts";
import { postgresKeeping } from "../../../../agent/connector/keep/postgres/keeper.ts";
import { int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { PacketRelay } from "../../../../agent/connector/protocol/mysql-packets.ts";
import { MYSQL_PROTOCOL } from "../../../../agent/connector/protocol/mysql.ts";
import { POSTGRES_PROTOCOL } from "../../../../agent/connector/protocol/postgres.ts";
import { type Peer, route, Stage, startup } from "./peers.ts";
import { feed, GREETING, HELLO, MYSQL_OK, packets } from "./streams.ts";

const MIB = 1_048_576;
/** More than the kernel's buffers of two connections take. */
const FLOOD_BYTES = 256 * MIB;
const LONG = "x".repeat(MIB / 2);

let stage: Stage;
beforeEach(() => {
  stage = new Stage();
});
afterEach(() => stage.close());

/** Says `piece` until no more is taken. Returns how many bytes that was. */
async function flood({ socket }: Peer, piece: Buffer): Promise<number> {
  let sent = 0;
  for (let stalls = 0; stalls < 20 && sent < FLOOD_BYTES; await stage.settled()) {
    stalls = socket.writableLength > 0 ? stalls + 1 : 0;
    if (stalls > 0) continue;
    socket.write(piece);
    sent += piece.length;
  }
  return sent;
}

describe.each([
  {
    name: "PostgreSQL",
    protocol: POSTGRES_PROTOCOL,
    keeping: postgresKeeping,
    greeting: NOTHING,
    hello: startup(),
    welcome: Buffer.concat([message("R", int32(0)), message("Z", "I")]),
    chatter: message("S", "a\0b\0"),
    data: message("d", LONG),
  },
  {
    name: "MySQL",
    protocol: MYSQL_PROTOCOL,
    keeping: mysqlKeeping,
    greeting: packets(0, GREETING),
    hello: packets(1, HELLO),
    welcome: packets(2, MYSQL_OK),
    chatter: packets(2, "\x01\x03"),
    data: packets(0, `\x18\0\0\0\0${LONG}`),
  },
])(
  "a connector that can move $name sessions to a new primary",
  ({ protocol, keeping, greeting, hello, welcome, chatter, data }) => {
    async function beginLogin(): Promise<{ client: Peer; server: Peer }> {
      const listening = await stage.server((peer) => peer.say(greeting));
      const tls = { mode: "disable", context: createSecureContext } as const;
      const kept = keeping({ passwordFor: () => "secret", settings: [] });
      const { connector, port } = await stage.connector({ protocol, keeping: { protocol: kept, tls } });
      connector.setRoute(route(1, listening.port), stage.nowMs);
      const client = await stage.client(port);
      await client.heard(greeting.length);
      client.say(hello);
      const server = await listening.server.next();
      await server.heard(hello.length);
      return { client, server };
    }

    test.each(["client", "server"])(
      "stops reading from the sender while the receiving %s does not read, and loses no bytes",
      async (who) => {
        const { client, server } = await beginLogin();
        server.say(welcome);
        await client.heard(greeting.length + welcome.length);
        const [reader, writer] = who === "client" ? [client, server] : [server, client];
        const before = reader.count;
        reader.socket.pause();
        const sent = await flood(writer, data);
        expect(sent).toBeLessThan(FLOOD_BYTES);
        reader.socket.resume();
        await reader.heard(before + sent);
        expect(reader.bytes.subarray(before).equals(Buffer.alloc(sent, data))).toBe(true);
      },
    );

    test("stops reading from a client that floods it with data during authentication", async () => {
      expect(await flood((await beginLogin()).client, data)).toBeLessThan(FLOOD_BYTES);
    });

    test("cuts a login exchange that exceeds the size limit", async () => {
      const { client, server } = await beginLogin();
      server.say(Buffer.alloc(20_000 * chatter.length, chatter));
      await client.ended;
      expect(client.text).toContain("the exchange is longer than 262144 bytes");
    });
  },
);

function usedBytes(): number {
  setFlagsFromString("--expose-gc");
  // The second collection waits until the first has freed its buffers.
  runInNewContext("gc(); gc()");
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

test.each([
  ["fromClient", "Q", `set application.setting_# = '${LONG}'`],
  ["fromClient", "P", `#${LONG}\0select set_config($1, '', false)`],
  ["fromServer", "S", `#\0${LONG}`],
] as const)(
  "the connector (%s) remembers the name of a setting or statement without keeping the whole long '%s' message in memory",
  (side, type, text) => {
    const [activity, before] = [new PostgresActivity(), usedBytes()];
    for (let number = 0; number < 100; number += 1) activity[side](message(type, text.replace("#", String(number))));
    expect(usedBytes() - before).toBeLessThan(8 * MIB);
    expect(activity.traces.isTooLarge).toBe(false);
  },
);

test("a packet that arrives byte by byte uses little more memory than its size", () => {
  const [relay, packet, before] = [new PacketRelay(MIB, () => "pass"), packets(0, LONG), usedBytes()];
  feed(packet.subarray(0, -1), [1], (chunk) => relay.pass(chunk));
  expect(usedBytes() - before).toBeLessThan(8 * MIB);
  expect(relay.pass(packet.subarray(-1)).equals(packet)).toBe(true);
});
