/** An egress proxy that leads every `CONNECT` to that port of 127.0.0.1, whatever the name. */
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, type AddressInfo, type Socket } from "node:net";
import { onTestFinished } from "vitest";

/** `url` holds the login that it asks for. `asked` lists the targets. It ends with the test. */
export async function egressProxy(): Promise<{ url: string; asked: string[] }> {
  const asked: string[] = [];
  const sockets = new Set<Socket>();
  const server = createServer().on("connect", ({ url = "", headers }, client: Socket) => {
    asked.push(url);
    sockets.add(client.on("error", () => {}));
    if (headers["proxy-authorization"] !== `Basic ${btoa("rex:p@ss")}`)
      return void client.end("HTTP/1.1 407 No\r\n\r\n");
    const onward = connect(Number(url.split(":").at(-1)), "127.0.0.1", () => {
      client.write("HTTP/1.1 200 OK\r\n\r\n");
      client.pipe(onward).pipe(client);
    });
    sockets.add(onward.on("error", () => client.end("HTTP/1.1 502 No\r\n\r\n")));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return { url: `http://rex:p%40ss@127.0.0.1:${(server.address() as AddressInfo).port}`, asked };
}
