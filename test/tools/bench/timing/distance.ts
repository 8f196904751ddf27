/** A port on loopback behind which another seems to be far away. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";

/** Returns the distant URL, which lasts as long as this process. A new connection costs the round trips of TCP and TLS. */
export async function atDistance(url: string, roundTripMs: number): Promise<string> {
  const carry = (from: Socket, to: Socket): void => {
    from.on("data", (bytes) => setTimeout(() => to.write(bytes), roundTripMs / 2));
    from.on("close", () => setTimeout(() => to.end(), roundTripMs / 2));
  };
  const listener = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: "127.0.0.1", port: Number(new URL(url).port), noDelay: true });
    client.on("error", () => server.destroy());
    server.on("error", () => client.destroy());
    carry(server, client);
    void pause(2 * roundTripMs).then(() => carry(client, server));
  });
  await once(listener.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
}
