/** The connector's fast paths use fields that Node does not promise. A Node without them only makes it slower, so only this fails. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { TLSSocket } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { getDescriptor, reuseTlsBuffer } from "../../../../agent/connector/socket-io.ts";

test("this Node shows a socket's descriptor, and lets a TLS socket reuse its buffer", async () => {
  const server = createServer((accepted) => accepted.resume()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  await once(socket, "connect");
  expect(getDescriptor(socket)).toBeGreaterThan(2);
  const secured = new TLSSocket(socket);
  onTestFinished(() => {
    secured.destroy();
    server.close();
  });
  expect(reuseTlsBuffer(secured, () => {})).not.toBeNull();
});
