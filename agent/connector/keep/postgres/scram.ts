/**
 * SCRAM-SHA-256 (RFC 5802 and 7677) in PostgreSQL's messages. The connector acts as the client towards a server, and as
 * the server towards a client.
 */
import { createHash, createHmac, pbkdf2, randomBytes, timingSafeEqual, type X509Certificate } from "node:crypto";
import { TLSSocket } from "node:tls";
import { promisify } from "node:util";
import signatures from "pg/lib/crypto/cert-signatures.js";
import { NOTHING } from "../../bytes.ts";
import { type Channel, ChannelClosed } from "../channel.ts";
import { int32, message, readCString } from "./messages.ts";
import { AUTH_CODE, readAuthResponse, readAuthData, refusal } from "./auth-messages.ts";
import { saslprep } from "./saslprep.ts";

export const SCRAM = "SCRAM-SHA-256";
const SCRAM_PLUS = "SCRAM-SHA-256-PLUS";
const GS2_HEADER_WITH_BINDING = "p=tls-server-end-point,,";
const KEY_BYTES = 32;
/** A SCRAM secret as `pg_authid` stores it: iterations, salt, StoredKey and ServerKey. */
const SECRET = /^SCRAM-SHA-256\$([1-9]\d{0,9}):([\w+/=]+)\$([\w+/]{43}=):([\w+/]{43}=)$/;
/** PostgreSQL's default is 4,096. */
const MAX_ITERATIONS = 1_000_000;
/** The DER-encoded OIDs of Ed25519 and Ed448. Their signatures define no hash for channel binding. */
const EDWARDS = ["06032b6570", "06032b6571"].map((hex) => Buffer.from(hex, "hex"));

export interface SaltParameters {
  /** The salt in base64. */
  salt: string;
  iterations: number;
}

export interface ScramKeys {
  client: Buffer;
  server: Buffer;
}

/**
 * Keys are derived one at a time, so that unauthenticated clients leave the rest of Node's thread pool to the agent's
 * file I/O and DNS lookups.
 */
let deriving: Promise<unknown> = Promise.resolve();

/** Derived keys are cached, because all sessions of an account move with the same password and salt. */
const derived = new WeakMap<Buffer, SaltParameters & { keys: ScramKeys }>();

/**
 * Derives the SCRAM keys from a password and a salt. `server` is the connection that sent the salt. If it closes while
 * this call waits in the queue, nothing is computed and the call rejects. Keys are derived off the main thread, one at
 * a time. Spec: TLS-4
 */
export async function deriveKeys(
  password: Buffer,
  { salt, iterations }: SaltParameters,
  server: Channel,
): Promise<ScramKeys> {
  const known = (): ScramKeys | null => {
    const last = derived.get(password);
    return last?.salt === salt && last.iterations === iterations ? last.keys : null;
  };
  const derive = async (): Promise<ScramKeys> => {
    if (server.link.raw.destroyed) throw new ChannelClosed("closed");
    const bytes = Buffer.from(salt, "base64");
    const salted = await promisify(pbkdf2)(saslprep(password), bytes, iterations, KEY_BYTES, "sha256");
    const keys = { client: hmac(salted, "Client Key"), server: hmac(salted, "Server Key") };
    derived.set(password, { salt, iterations, keys });
    return keys;
  };
  const keys = known();
  if (keys) return keys;
  const queued = deriving.then(() => known() ?? derive());
  deriving = queued.catch(() => {});
  return queued;
}

/** An exchange in which the server has sent its server-first-message and waits for the client's proof. */
export interface ScramChallenge extends SaltParameters {
  /**
   * Sends the proof, and resolves when the server has accepted it and proved that it knows the password. Null sends a
   * wrong proof on purpose.
   */
  respond: (keys: ScramKeys | null) => Promise<void>;
}

/** Starts SCRAM with a server, with channel binding if the server offers it. Throws `ServerRefused`. */
export async function beginScram(server: Channel, mechanisms: string[]): Promise<ScramChallenge> {
  const { stream } = server.link;
  const mayBind = stream instanceof TLSSocket && mechanisms.includes(SCRAM_PLUS);
  const binding = mayBind ? computeChannelBinding(stream.getPeerX509Certificate()) : null;
  const [header, clientNonce] = [binding ? GS2_HEADER_WITH_BINDING : "n,,", newNonce()];
  const first = `n=,r=${clientNonce}`;
  await server.write(
    message("p", `${binding ? SCRAM_PLUS : SCRAM}\0`, int32(header.length + first.length), header, first),
  );
  const challenge = await readAuthData(server, AUTH_CODE.saslContinue);
  const [, nonce = "", salt = "", count] = /^r=([^,]+),s=([\w+/=]+),i=([1-9]\d*)$/.exec(challenge) ?? [];
  if (!nonce.startsWith(clientNonce) || nonce === clientNonce)
    throw new Error("the server's SCRAM message is not valid");
  const iterations = Number(count);
  if (iterations > MAX_ITERATIONS) throw new Error(`the server asks for more than ${MAX_ITERATIONS} SCRAM iterations`);
  const final = `c=${encodeChannelBinding(header, binding)},r=${nonce}`;
  const authMessage = `${first},${challenge},${final}`;
  const respond = async (keys: ScramKeys | null): Promise<void> => {
    const proof = keys ? computeClientProof(keys, authMessage) : randomBytes(KEY_BYTES);
    await server.write(message("p", `${final},p=${proof.toString("base64")}`));
    const signature = await readAuthData(server, AUTH_CODE.saslFinal);
    if (!keys || signature !== computeServerSignature(keys, authMessage))
      throw new Error("the server does not know the password");
  };
  return { salt, iterations, respond };
}

/**
 * Sends AuthenticationSASL to a client. Channel binding is offered only over TLS, because libpq refuses the offer
 * otherwise.
 */
export function offerScram(client: Channel): Promise<void> {
  const bound = computeChannelBinding(client.link.certificate) ? `${SCRAM_PLUS}\0` : "";
  return client.write(message("R", int32(AUTH_CODE.sasl), bound, `${SCRAM}\0\0`));
}

/**
 * Whether a server that offered `mechanisms` would treat this SASLInitialResponse as a downgrade attack. The GS2 flag
 * "y" says that the client was not offered channel binding. The client's proof covers the flag, so the connector cannot
 * change it.
 */
export function looksLikeDowngrade(initial: Buffer, mechanisms: string[]): boolean {
  return mechanisms.includes(SCRAM_PLUS) && initial.toString("latin1", SCRAM.length + 5).startsWith("y,");
}

/**
 * Makes a client prove that it knows the password behind `keys`. Call it after `offerScram`. Resolves with the
 * AuthenticationSASLFinal to send once the server has accepted the login, or with null if the proof is wrong. Throws
 * `LoginRefused`.
 */
export async function challengeClient(
  client: Channel,
  salting: SaltParameters,
  keys: ScramKeys,
): Promise<Buffer | null> {
  const { proof, authMessage } = await readProof(client, salting);
  if (!timingSafeEqual(proof, computeClientProof(keys, authMessage))) return null;
  return message("R", int32(AUTH_CODE.saslFinal), computeServerSignature(keys, authMessage));
}

/**
 * Recovers the SCRAM keys from a client such as PgBouncer, which sends an account's SCRAM secret if it does not know
 * the password. Such a client can still complete SCRAM, and its ClientProof together with the secret yields the keys.
 * Only the server can tell whether they are right, so `finalMessage` must not be sent before the server accepts them.
 * Resolves with null if `password` is not a SCRAM secret.
 */
export async function recoverKeys(
  client: Channel,
  password: Buffer,
): Promise<{ keys: ScramKeys; finalMessage: Buffer } | null> {
  const [, count, salt = "", storedKey = "", serverKey = ""] = SECRET.exec(password.toString("latin1")) ?? [];
  if (count === undefined) return null;
  await offerScram(client);
  const { proof, authMessage } = await readProof(client, { salt, iterations: Number(count) });
  const signature = hmac(Buffer.from(storedKey, "base64"), authMessage);
  const keys = { client: xor(proof, signature), server: Buffer.from(serverKey, "base64") };
  return { keys, finalMessage: message("R", int32(AUTH_CODE.saslFinal), computeServerSignature(keys, authMessage)) };
}

async function readProof(client: Channel, salting: SaltParameters): Promise<{ proof: Buffer; authMessage: string }> {
  const offered = computeChannelBinding(client.link.certificate);
  const initial = await readAuthResponse(client);
  const mechanism = readCString(initial, 0);
  const text = initial.toString("latin1", mechanism.length + 5);
  const [, header, first, clientNonce] = /^([^,]+,,)(n=[^,]*,r=([!-+\--~]+)(?:,.*)?)$/s.exec(text) ?? [];
  const binding = mechanism === SCRAM_PLUS ? offered : null;
  const isComplete = header !== undefined && initial.readUInt32BE(mechanism.length + 1) === text.length;
  if (!isComplete || (mechanism !== SCRAM && !binding)) throw refusal("malformed SCRAM message", "08P01");
  // The GS2 flag "y" says that the client supports channel binding but was not offered it. If the connector did offer
  // it, somebody has removed the offer.
  const headers = binding ? [GS2_HEADER_WITH_BINDING] : offered ? ["n,,"] : ["n,,", "y,,"];
  if (!headers.includes(header)) throw refusal("SCRAM channel binding negotiation error");
  const nonce = `${clientNonce}${newNonce()}`;
  const challenge = `r=${nonce},s=${salting.salt},i=${salting.iterations}`;
  await client.write(message("R", int32(AUTH_CODE.saslContinue), challenge));
  const last = (await readAuthResponse(client)).toString("latin1");
  const [, final, channel, repeated, proof = ""] =
    /^(c=([^,]*),r=([^,]*)(?:,.*)?),p=([\d+/A-Za-z]{43}=)$/s.exec(last) ?? [];
  if (repeated !== nonce) throw refusal("malformed SCRAM message", "08P01");
  if (channel !== encodeChannelBinding(header, binding)) throw refusal("SCRAM channel binding check failed");
  return { proof: Buffer.from(proof, "base64"), authMessage: `${first},${challenge},${final}` };
}

/** Returns the channel binding data for `tls-server-end-point` (RFC 5929), or null if the certificate has none. */
function computeChannelBinding(certificate: X509Certificate | undefined): Buffer | null {
  if (!certificate || EDWARDS.some((identifier) => certificate.raw.includes(identifier))) return null;
  try {
    const hash = signatures.signatureAlgorithmHashFromCertificate(certificate.raw);
    return createHash(hash === "MD5" || hash === "SHA-1" ? "sha256" : hash.replace("SHA-", "sha"))
      .update(certificate.raw)
      .digest();
  } catch {
    return null;
  }
}

function encodeChannelBinding(header: string, binding: Buffer | null): string {
  return Buffer.concat([Buffer.from(header), binding ?? NOTHING]).toString("base64");
}

function computeClientProof({ client }: ScramKeys, authMessage: string): Buffer {
  return xor(client, hmac(createHash("sha256").update(client).digest(), authMessage));
}

function xor(one: Buffer, other: Buffer): Buffer {
  return Buffer.from(one.map((byte, index) => byte ^ other.readUInt8(index)));
}

function computeServerSignature({ server }: ScramKeys, authMessage: string): string {
  return `v=${hmac(server, authMessage).toString("base64")}`;
}

function hmac(key: Buffer, text: string): Buffer {
  return createHmac("sha256", key).update(text, "latin1").digest();
}

function newNonce(): string {
  return randomBytes(18).toString("base64");
}
