/** The two sides of SCRAM against each other, on a way that damages their messages. Spec: TLS-3 */
import { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { createSecureContext } from "node:tls";
import { expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import { Channel, type Link } from "../../../../agent/connector/keep/channel.ts";
import { int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { AUTH_CODE, readAuthData } from "../../../../agent/connector/keep/postgres/auth-messages.ts";
import {
  beginScram,
  challengeClient,
  deriveKeys,
  offerScram,
} from "../../../../agent/connector/keep/postgres/scram.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { GOOD } from "../certificates.ts";
import { upstream } from "./peers.ts";
import { damage, damaged, RUNS } from "./streams.ts";

const SALTING = { salt: "c2FsdA==", iterations: 1 };
const PASSWORD = Buffer.from("filed-secret");

function channel(onWrite: (bytes: Buffer) => void, more: Partial<Link> = {}): Channel {
  const stream = new Duplex({
    read: () => {},
    write: (chunk: Buffer, _encoding, done) => {
      onWrite(chunk);
      done();
    },
  }) as Socket;
  const rules = { target: upstream("db1", 1), mayPass: () => true, maxBytes: 65_536, first: NOTHING };
  const tls = { mode: "disable", context: createSecureContext } as const;
  return new Channel({ link: { raw: stream, stream, ...more }, tls, ...rules });
}

/** `edit` gets the body of each of the client's two messages. Resolves with whether the client is let in, or with the error. */
async function exchange(password: Buffer, edit: (body: Buffer, index: number) => Buffer): Promise<boolean | string> {
  let sent = 0;
  const client: Channel = channel((bytes) => server.link.stream.push(bytes));
  const server = channel((bytes) => client.link.stream.push(message("p", edit(bytes.subarray(5), sent++))));
  const logIn = async (): Promise<void> => {
    const challenge = await beginScram(server, (await readAuthData(server, AUTH_CODE.sasl)).split("\0"));
    await challenge.respond(await deriveKeys(password, challenge, server));
  };
  logIn().catch(() => client.interrupt("the client has given up"));
  await offerScram(client);
  return challengeClient(client, SALTING, await deriveKeys(PASSWORD, SALTING, client)).then(
    (last) => last !== null,
    (error: Error) => error.message,
  );
}

test("a client is authenticated only with the right password and uncorrupted messages", async () => {
  expect(await exchange(PASSWORD, (body) => body)).toBe(true);
  await fc.assert(
    fc.property(fc.boolean(), fc.nat(1), damage, async (isRight, which, changes) => {
      let isIntact = true;
      const outcome = await exchange(isRight ? PASSWORD : Buffer.from("typed-secret"), (body, index) => {
        const [changed = body] = index === which ? damaged([body], changes) : [];
        // The last digit of the proof has two bits that mean nothing.
        const meant = index === 0 ? body.length : body.length - 2;
        isIntact &&= changed.length === body.length && changed.subarray(0, meant).equals(body.subarray(0, meant));
        return changed;
      });
      expect(outcome === true && !(isRight && isIntact)).toBe(false);
      expect(String(outcome)).not.toMatch(/secret|out of range|undefined|length/);
    }),
    RUNS,
  );
});

test.each([
  ["SCRAM-SHA-256", "y,,", "c=eSws", "negotiation error"],
  ["SCRAM-SHA-256-PLUS", "n,,", "c=biws", "negotiation error"],
  ["SCRAM-SHA-256-PLUS", "p=tls-server-end-point,,", "c=biws", "binding check failed"],
])(
  "when SCRAM channel binding is available, a client that uses %s with the header %s and the binding %s is refused",
  async (mechanism, header, binding, why) => {
    const first = `${header}n=,r=own`;
    const client: Channel = channel(
      (bytes) => {
        const nonce = /r=own[^,]*/.exec(bytes.toString("latin1"))?.[0];
        const final = message("p", `${binding},${nonce},p=${"A".repeat(43)}=`);
        client.link.stream.push(nonce ? final : message("p", `${mechanism}\0`, int32(first.length), first));
      },
      { certificate: new X509Certificate(GOOD.cert) },
    );
    await offerScram(client);
    await expect(challengeClient(client, SALTING, await deriveKeys(PASSWORD, SALTING, client))).rejects.toThrow(why);
  },
);
