/**
 * Handles COM_CHANGE_USER, which is a new login inside a session. If only one side of the connector is encrypted, the
 * password exchange is translated as in the first login. Over TLS, MariaDB's OK packet carries a hash that confirms the
 * server's certificate. The client has not seen that certificate, so the hash is replaced or removed.
 *
 * Both sides wait for each packet of this exchange, so each packet arrives in a chunk of its own. All other chunks pass
 * at the cost of one comparison.
 */
import { ByteQueue, NOTHING } from "../../bytes.ts";
import { COM, ERROR_PACKET, errorPacket, HEADER_BYTES, buildPacket } from "../../protocol/mysql-packets.ts";
import type { SessionFilter, SessionEnds } from "../../protocol/wire-protocol.ts";
import type { PasswordPrompter } from "./password-prompter.ts";
import { CACHING_SHA2, NATIVE_PASSWORD, SHA256 } from "./handshake.ts";
import { MAX_LOGIN_BYTES, type AuthMethod, parseAuthSwitch, sendPassword, PERFORM_FULL_AUTH } from "./login.ts";
import { findStringEnd, EOF, OK, type ByteStream, PacketStream } from "./packets.ts";
import { withCertificateProof } from "./stored-hashes.ts";

/** ER_HANDSHAKE_ERROR */
const BAD_HANDSHAKE = { code: 1_043, sqlState: "08S01", text: "the connector could not pass the change of user on" };

export interface ChangeOfUserOptions {
  /** The session's other filter. It sees the exchange as the server does. */
  inner: SessionFilter | null;
  ends: SessionEnds;
  /** Writes directly to the client, for packets that are not triggered by data from the server. */
  writeToClient: (bytes: Buffer) => void;
  isEncrypted: { client: boolean; server: boolean };
  prompter: PasswordPrompter;
  /**
   * MariaDB only: returns the hash that confirms the connector's own TLS certificate to the client, if it can be
   * computed for this user. `nonce` is null if the server has not sent a new one.
   */
  certificateProofFor: ((user: Buffer, nonce: Buffer | null) => Buffer | undefined) | null;
}

export class ChangeOfUser implements SessionFilter {
  readonly #options: ChangeOfUserOptions;
  /** Set from the COM_CHANGE_USER until the server's OK or ERR packet. */
  #change: { user: Buffer; method: AuthMethod | null } | null = null;
  /** Set while the connector translates the password exchange. */
  #intercepted: { client: InterceptedStream; server: InterceptedStream } | null = null;
  /** The latest nonce of mysql_native_password. Clients remember it. */
  #nonce: Buffer | null = null;
  #pendingForServer: Buffer = NOTHING;

  constructor(options: ChangeOfUserOptions) {
    this.#options = options;
  }

  readonly isHolding = (): boolean => this.#intercepted?.client.isFull ?? this.#options.inner?.isHolding?.() ?? false;

  readonly toServer = (chunk: Buffer): Buffer => {
    let passed = chunk;
    if (this.#intercepted) {
      this.#intercepted.client.push(chunk);
      passed = NOTHING;
    } else if (chunk[3] === 0 && chunk[HEADER_BYTES] === COM.changeUser && isOnePacket(chunk)) {
      const user = Buffer.from(chunk.subarray(HEADER_BYTES + 1, findStringEnd(chunk, HEADER_BYTES + 1) - 1));
      this.#change = { user, method: null };
    } else if (chunk[3] === 0) this.#change = null;
    if (this.#pendingForServer.length > 0)
      [passed, this.#pendingForServer] = [Buffer.concat([this.#pendingForServer, passed]), NOTHING];
    return this.#options.inner?.toServer(passed) ?? passed;
  };

  readonly toClient = (bytes: Buffer): Buffer => {
    const chunk = this.#options.inner?.toClient?.(bytes) ?? bytes;
    if (this.#intercepted) {
      this.#intercepted.server.push(chunk);
      return NOTHING;
    }
    const change = this.#change;
    if (!change || !isOnePacket(chunk)) return chunk;
    const [sequence, payload] = [chunk.readUInt8(3), chunk.subarray(HEADER_BYTES)];
    const { isEncrypted, certificateProofFor } = this.#options;
    if (payload[0] === OK || payload[0] === ERROR_PACKET) this.#change = null;
    if (payload[0] === OK && certificateProofFor)
      return buildPacket(sequence, withCertificateProof(payload, certificateProofFor(change.user, this.#nonce)));
    if (payload[0] === EOF) change.method = parseAuthSwitch(Buffer.from(payload));
    const { method } = change;
    if (method?.plugin === NATIVE_PASSWORD) this.#nonce = method.nonce;
    const wantsPassword =
      method?.plugin === SHA256 || (method?.plugin === CACHING_SHA2 && payload.equals(PERFORM_FULL_AUTH));
    if (wantsPassword && isEncrypted.client !== isEncrypted.server) void this.#translate(method, sequence + 1);
    return chunk;
  };

  async #translate(method: AuthMethod, sequence: number): Promise<void> {
    const { ends, writeToClient, isEncrypted, prompter } = this.#options;
    const send = (bytes: Buffer): void => {
      this.#pendingForServer = Buffer.concat([this.#pendingForServer, bytes]);
      ends.wakeClient();
    };
    const intercepted = {
      client: new InterceptedStream(isEncrypted.client, writeToClient),
      server: new InterceptedStream(isEncrypted.server, send),
    };
    const [client, server] = [new PacketStream(intercepted.client), new PacketStream(intercepted.server)];
    [this.#change, this.#intercepted, client.sequence, server.sequence] = [null, intercepted, sequence, sequence];
    try {
      const received = await prompter.readPassword(client, method);
      await ("password" in received ? sendPassword(server, method, received.password) : server.write(received.sealed));
      const result = await server.read(MAX_LOGIN_BYTES);
      await client.write(result[0] === OK && this.#options.certificateProofFor ? withCertificateProof(result) : result);
      this.#intercepted = null;
      send(intercepted.client.rest());
    } catch {
      ends.refuse(errorPacket(client.sequence, BAD_HANDSHAKE));
    }
  }
}

function isOnePacket(chunk: Buffer): boolean {
  return chunk.length > HEADER_BYTES && chunk.length === HEADER_BYTES + chunk.readUIntLE(0, 3);
}

/** Buffers one side of the session while the connector intercepts its packets. */
class InterceptedStream implements ByteStream {
  readonly isEncrypted: boolean;
  readonly #send: (bytes: Buffer) => void;
  readonly #bytes = new ByteQueue();
  #wake = (): void => {};

  constructor(isEncrypted: boolean, send: (bytes: Buffer) => void) {
    this.isEncrypted = isEncrypted;
    this.#send = send;
  }

  /** Whether the buffer holds more than the largest login packet. Spec: KEEP-5 */
  get isFull(): boolean {
    return this.#bytes.length > HEADER_BYTES + MAX_LOGIN_BYTES;
  }

  push(chunk: Buffer): void {
    if (!this.isFull) this.#bytes.push(chunk);
    this.#wake();
  }

  async peek(count: number): Promise<Buffer> {
    while (this.#bytes.length < count) await new Promise<void>((resolve) => (this.#wake = resolve));
    return this.#bytes.bytes.subarray(0, count);
  }

  async read(count: number): Promise<Buffer> {
    await this.peek(count);
    return this.#bytes.take(count);
  }

  unread(bytes: Buffer): void {
    this.#bytes.push(Buffer.concat([bytes, this.rest()]));
  }

  rest(): Buffer {
    return this.#bytes.take();
  }

  write(bytes: Buffer): Promise<void> {
    return Promise.resolve(this.#send(bytes));
  }
}
