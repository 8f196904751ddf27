import { once } from "node:events";
import { createServer, type AddressInfo, type Server } from "node:net";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test } from "vitest";
import { ConfigError } from "../../../../agent/config/config.ts";
import { openPort, type PortOptions } from "../../../../agent/member/open-port.ts";

const servers: Server[] = [];
let port: number;
let logged: object[];
let ending: AbortController;

beforeEach(async () => {
  port = 0;
  port = await listen();
  logged = [];
  ending = new AbortController();
});

afterEach(() => {
  ending.abort();
  for (const server of servers.splice(0)) server.close();
});

/** Settles with the port; the error of a taken one names it. */
async function listen(): Promise<number> {
  const server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  servers.push(server);
  return (server.address() as AddressInfo).port;
}

function opening(options: Partial<PortOptions>): Promise<void> {
  return openPort({
    open: listen,
    describeError: (error) => `port ${error.port}: ${error.code}`,
    mayWait: true,
    ending: ending.signal,
    log: pino({ level: "silent" }),
    ...options,
  });
}

test("an agent refuses to start if a required port is in use, and says why", async () => {
  const refused = opening({ mayWait: false });
  await expect(refused).rejects.toThrow(ConfigError);
  await expect(refused).rejects.toThrow(`port ${port}: EADDRINUSE`);
});

test("an agent that may wait for a port in use starts, and listens once the port is free", async () => {
  const complaint = `port ${port}: EADDRINUSE`;
  const over = Promise.withResolvers<object>();
  const error = (fields: object) => void logged.push(fields);
  await opening({ log: { error, info: over.resolve } as PortOptions["log"] });
  expect(logged).toEqual([{ complaint }]);
  servers.pop()?.close();
  expect(await over.promise).toEqual({ complaint });
  expect(servers).toHaveLength(1);
});
