/** A link to a server that carries questions and short answers, and stalls in the middle of a copy or a large transaction. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import type { Endpoint } from "#shared/domain/messages.ts";

/** Less than the list of variables with which `mariadb-backup` begins. */
const CARRIED_BYTES = 16_000;

export interface StallingLink {
  endpoint: Endpoint;
  /** How many stalled connections their clients still keep open. */
  stalled: () => number;
  close: () => void;
}

export async function stallingLinkTo(server: Endpoint): Promise<StallingLink> {
  const [clients, stalled] = [new Set<Socket>(), new Set<Socket>()];
  const listener = createServer((client) => {
    const source = connect(server);
    clients.add(client);
    for (const socket of [client, source]) socket.on("error", () => client.destroy());
    client.on("data", (bytes) => source.write(bytes));
    client.on("close", () => {
      source.destroy();
      stalled.delete(client);
    });
    source.on("end", () => client.end());
    source.on("data", (bytes: Buffer) => {
      if (source.bytesRead <= CARRIED_BYTES) return void client.write(bytes);
      client.write(bytes.subarray(0, Math.max(0, CARRIED_BYTES - (source.bytesRead - bytes.length))));
      source.pause();
      stalled.add(client);
    });
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  return {
    endpoint: { host: "127.0.0.1", port: (listener.address() as AddressInfo).port },
    stalled: () => stalled.size,
    close: () => {
      listener.close();
      for (const client of clients) client.destroy();
    },
  };
}
