/** Deliveries that reach nobody, as the operator reads of them. */
import { expect, inject, test } from "vitest";
import { sendWebhook } from "../../../worker/webhooks/delivery.ts";

/** No name service is asked for it: a part of a name has 63 characters at most. */
const NO_NAME = `${"x".repeat(64)}.example`;
const SECRET = `whsec_${btoa("a secret of the tests alone")}`;

async function deliver(url: string, { allowInsecure = true } = {}): Promise<string | undefined> {
  const letter = { id: "msg_1", url, secret: SECRET, body: "{}" };
  const failed = await sendWebhook(letter, { wallMs: Date.now(), allowInsecure, signal: new AbortController().signal });
  return failed?.error;
}

test("a webhook's delivery error says that the host name does not resolve", async () => {
  expect(await deliver(`https://${NO_NAME}/hook`)).toBe(`not delivered: the name ${NO_NAME} does not resolve`);
  expect(await deliver(`https://${NO_NAME}/hook`, { allowInsecure: false })).toMatch(/or leads to no public address$/);
});

test("a webhook's delivery error says that TLS failed", async () => {
  const { host } = new URL(inject("receiverUrl"));
  expect(await deliver(`https://${host}/hook`)).toMatch(`not delivered: no TLS with ${host}: `);
});

test("a webhook's delivery error says that a closed port cannot be reached", async () => {
  expect(await deliver("http://127.0.0.1:1/hook")).toBe("not delivered: 127.0.0.1:1 cannot be reached");
});
