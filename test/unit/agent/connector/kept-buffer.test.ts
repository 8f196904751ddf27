import { randomBytes } from "node:crypto";
import { expect, test } from "vitest";
import { type Peer, route, Stage, startup } from "./peers.ts";

const BYTES = 16 * 1_048_576;

test("a buffered chunk is not overwritten while it waits for its reader or for a proof, in either direction", async () => {
  const stage = new Stage();
  const { server, port: serverPort } = await stage.server();
  const { connector, port } = await stage.connector();
  connector.setRoute(route(1, serverPort, 500), stage.nowMs);
  const { client, backend } = await stage.session(port, server);
  const passes = async (from: Peer, to: Peer, heardBefore: number): Promise<boolean> => {
    const sent = randomBytes(BYTES);
    to.socket.pause();
    from.say(sent);
    for (let round = 0; round < 20; round += 1) await stage.settled();
    stage.nowMs += 500;
    to.socket.resume();
    for (let round = 0; round < 20; round += 1) await stage.settled();
    connector.setRoute(route(1, serverPort, 500), stage.nowMs);
    await to.heard(heardBefore + BYTES);
    return to.bytes.subarray(heardBefore).equals(sent);
  };
  const isWhole = [await passes(backend, client, 1), await passes(client, backend, startup().length)];
  await stage.close();
  expect(isWhole).toEqual([true, true]);
});
