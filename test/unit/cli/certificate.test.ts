/** `validate` warns when the coordinator's certificate ends soon. */
import { once } from "node:events";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { expect, test } from "vitest";
import { certificateFinding } from "../../../cli/readiness.ts";
import { GOOD } from "../agent/certificates.ts";

const ENDS_MS = Date.parse("2125-06-15T12:28:45Z");
const DAY_MS = 86_400_000;

test("the console warns of a coordinator's certificate that expires within two weeks, but not of one that it cannot read", async () => {
  const server = createServer(GOOD).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const ask = (url: string, leftDays: number) =>
    certificateFinding(
      { url: new URL(url), requestTimeoutMs: 5_000 },
      new AbortController().signal,
      ENDS_MS - leftDays * DAY_MS,
    );
  try {
    const url = `https://127.0.0.1:${port}`;
    expect(await ask(url, 15)).toBeNull();
    expect(await ask(url, 3.5)).toMatchObject({
      code: "certificate-ends",
      detail: expect.stringContaining("expires in 3 days"),
    });
    expect(await ask(`http://127.0.0.1:${port}`, 3)).toBeNull();
  } finally {
    server.closeAllConnections();
    server.close();
    await once(server, "close");
  }
  expect(await ask(`https://127.0.0.1:${port}`, 3)).toBeNull();
});
