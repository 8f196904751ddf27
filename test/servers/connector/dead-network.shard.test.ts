/** The keepalive of the connector's idle sessions, against the kernel's own timers. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { KEEP_ALIVE_MS, keepAlive } from "../../../agent/connector/keepalive.ts";
import { nft } from "../../../agent/member/firewall/nft.ts";

const TABLE = `inet dead_network_${process.pid}`;
const how = { deadlineMs: 10_000 };
const trial = await nft(`add table ${TABLE}\n`, { ...how, isTrial: true });

async function drop(...sockets: Socket[]): Promise<void> {
  const rules = sockets.map(({ localPort, remotePort }) => `tcp sport ${localPort} tcp dport ${remotePort} drop;`);
  const table = `table ${TABLE} {\n chain input { type filter hook input priority 0; ${rules.join(" ")} }\n}`;
  expect(await nft(`add table ${TABLE}\ndelete table ${TABLE}\n${table}\n`, how)).toMatchObject({ ok: true });
}

test.skipIf(!trial.ok)(
  "an idle session survives a 15 s network outage, but times out if its peer stays unreachable",
  { timeout: 150_000 },
  async () => {
    const server = createServer((socket) => socket.on("error", () => {}).pipe(socket)).listen(0, "127.0.0.1");
    await once(server, "listening");
    const open = async () => {
      const socket = connect((server.address() as AddressInfo).port, "127.0.0.1").on("error", () => {});
      await once(socket, "connect");
      return socket;
    };
    const [kept, lost, nodes] = await Promise.all([open(), open(), open()]);
    onTestFinished(async () => {
      await nft(`delete table ${TABLE}\n`, how);
      for (const socket of [kept, lost, nodes]) socket.destroy();
      server.close();
    });
    keepAlive(kept);
    keepAlive(lost);
    nodes.setKeepAlive(true, KEEP_ALIVE_MS);
    await drop(kept, lost, nodes);
    await pause(KEEP_ALIVE_MS + 15_000);
    await drop(lost);
    expect(nodes.destroyed, "Node's own keepalive has given up").toBe(true);
    expect(await once(lost, "error")).toMatchObject([{ code: "ETIMEDOUT" }]);
    kept.write("still here");
    expect(String(await once(kept, "data"))).toBe("still here");
  },
);
