/** Logins at MariaDB and MySQL: the client's own, which is relayed, and the connector's at the session's next server. */
import {
  generateKeyPair,
  type KeyPairKeyObjectResult,
  privateDecrypt,
  publicEncrypt,
  timingSafeEqual,
} from "node:crypto";
import { promisify } from "node:util";
import { ERROR_PACKET } from "../../protocol/mysql-packets.ts";
import { ChannelClosed } from "../channel.ts";
import { ServerUnavailable } from "../keeper.ts";
import {
  CACHING_SHA2,
  CLIENT_SSL,
  type Greeting,
  greetingIn,
  type Hello,
  HELLO_HEAD_BYTES,
  helloAgain,
  NATIVE,
  NONCE_BYTES,
  proofOf,
  speakAlike,
  xor,
} from "./handshake.ts";
import { endOfText, EOF, failureIn, OK, type Wire } from "./packets.ts";

/** The server's own limit for the attributes of a connection, and room for the rest. Spec: KEEP-5 */
export const MAX_LOGIN_BYTES = 131_072;
const MORE_DATA = 0x01;
/** The words of caching_sha2_password. */
const WANTS_KEY = Buffer.of(2);
const PROOF_ACCEPTED = Buffer.of(MORE_DATA, 3);
const WANTS_PASSWORD = Buffer.of(MORE_DATA, 4);

/** The server's first packet. Throws `ServerUnavailable` if another server should be tried. Spec: DOOR-4 */
export async function readFirst(server: Wire): Promise<Buffer> {
  const payload = await server.read(MAX_LOGIN_BYTES).catch((error: unknown) => {
    throw error instanceof ChannelClosed ? new ServerUnavailable(`${error.message} without an answer`) : error;
  });
  const failure = payload[0] === ERROR_PACKET && failureIn(payload, "the connection");
  if (failure instanceof ServerUnavailable) throw failure;
  return payload;
}

export interface Login {
  greeting: Greeting;
  hello: Hello;
  /** From the file. */
  password: string;
}

/** Relays a client's login from its hello on. Resolves with whether it has succeeded, and the connector could repeat it. */
export async function relayLogin(client: Wire, server: Wire, { greeting, hello, password }: Login): Promise<boolean> {
  await sendHello(server, greeting, hello.payload);
  let { plugin, proof } = hello;
  let { nonce } = greeting;
  for (;;) {
    const said = await server.read(MAX_LOGIN_BYTES);
    // The server's cache is cold. It wants the password itself behind TLS, which a client without TLS does not send.
    if (plugin === CACHING_SHA2 && said.equals(WANTS_PASSWORD) && server.channel.isEncrypted) {
      const expected = proofOf(plugin, password, nonce);
      const isOnFile = proof.length === expected.length && timingSafeEqual(proof, expected);
      if (isOnFile) await client.write(PROOF_ACCEPTED);
      await server.write(isOnFile ? Buffer.from(`${password}\0`) : await askPassword(client, nonce));
      continue;
    }
    await client.write(said);
    if (said[0] === OK) return plugin === NATIVE || plugin === CACHING_SHA2;
    if (said[0] === ERROR_PACKET) return false;
    if (plugin === CACHING_SHA2 && said.equals(PROOF_ACCEPTED)) continue;
    if (said[0] === EOF) ({ plugin, nonce } = methodIn(said));
    proof = await client.read(MAX_LOGIN_BYTES);
    await server.write(proof);
  }
}

let ownKeys: Promise<KeyPairKeyObjectResult> | undefined;

/** The file has another password than the client. It is asked for its own as a server without TLS would, so that the server can judge. */
async function askPassword(client: Wire, nonce: Buffer): Promise<Buffer> {
  await client.write(WANTS_PASSWORD);
  const reply = await client.read(MAX_LOGIN_BYTES);
  if (!reply.equals(WANTS_KEY)) return reply;
  const { publicKey, privateKey } = await (ownKeys ??= promisify(generateKeyPair)("rsa", { modulusLength: 2_048 }));
  await client.write(
    Buffer.concat([Buffer.of(MORE_DATA), Buffer.from(publicKey.export({ type: "spki", format: "pem" }))]),
  );
  return xor(privateDecrypt(privateKey, await client.read(MAX_LOGIN_BYTES)), nonce);
}

/** Logs in as the client did at the server that sent `greeting`. Resolves with this server's. */
export async function logIn(server: Wire, { greeting: first, hello, password }: Login): Promise<Greeting> {
  const payload = await readFirst(server);
  const greeting = greetingIn(payload);
  if (!greeting) throw failureIn(payload, "the connection");
  if (!speakAlike(first, greeting, hello)) throw new Error("the server speaks another form of the protocol");
  let [plugin, nonce] = [greeting.isMariadb ? NATIVE : CACHING_SHA2, greeting.nonce];
  await sendHello(server, greeting, helloAgain(hello, plugin, proofOf(plugin, password, nonce)));
  const text = Buffer.from(`${password}\0`);
  for (;;) {
    const said = await server.read(MAX_LOGIN_BYTES);
    if (said[0] === OK) return greeting;
    if (said[0] === ERROR_PACKET) throw failureIn(said, "the login with the password from password_file");
    if (said[0] === EOF) {
      ({ plugin, nonce } = methodIn(said));
      await server.write(proofOf(plugin, password, nonce));
    } else if (plugin !== CACHING_SHA2) throw new Error("the server asks for another authentication method");
    else if (said.equals(WANTS_PASSWORD)) await server.write(server.channel.isEncrypted ? text : WANTS_KEY);
    else if (!said.equals(PROOF_ACCEPTED)) await server.write(publicEncrypt(said.subarray(1), xor(text, nonce)));
  }
}

/** Encrypts the connection first, as `server_tls` says. */
async function sendHello(server: Wire, greeting: Greeting, hello: Buffer): Promise<void> {
  const { channel } = server;
  if (!channel.wantsTls || (greeting.flags & CLIENT_SSL) === 0) {
    channel.assertPlainIsAllowed();
    return server.write(hello);
  }
  const secure = Buffer.from(hello);
  secure.writeInt32LE(secure.readInt32LE(0) | CLIENT_SSL, 0);
  await server.write(secure.subarray(0, HELLO_HEAD_BYTES));
  await channel.startTls();
  return server.write(secure);
}

/** Reads a server's request to switch the method. */
function methodIn(request: Buffer): { plugin: string; nonce: Buffer } {
  const end = endOfText(request, 1);
  return { plugin: request.toString("latin1", 1, end - 1), nonce: request.subarray(end, end + NONCE_BYTES) };
}
