/**
 * Transfers a copy of a server from its agent to another host, as one long HTTP response on a dedicated TLS connection.
 * Connector-only hosts also hold the peer key, so both ends additionally prove that they know the replication account's
 * password. While the requester waits for its turn, it receives `102 Processing`. Trailers say whether the copy is
 * complete, and carry the tool's warnings. Spec: PEER-5
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import { type IncomingMessage, request, type ServerResponse } from "node:http";
import type { LookupFunction } from "node:net";
import { finished } from "node:stream/promises";
import type { TLSSocket } from "node:tls";
import { hostAndPort } from "#shared/domain/names.ts";
import type { CopyCheckRequest, CopyRequest, CopySource } from "../../engine/engine.ts";
import { type PeerTarget, buildSignedHeaders } from "./signed-request.ts";
import { connectTo } from "./connect.ts";

export const COPY = { method: "POST", path: "/copy" } as const;
/** Asks whether a copy would be complete. Agents of version 0.3 do not support this request. */
export const COPY_PRECHECK = { method: "POST", path: "/copy-question" } as const;

const PROOF_HEADER = "interrex-copy-proof";
const SIZE_HEADER = "interrex-copy-bytes";
/** A header or trailer with the reason why there is no copy, or `COMPLETE`. */
const OUTCOME = "interrex-copy-outcome";
const WARNINGS = "interrex-copy-warnings";
const COMPLETE = "whole";
const MAX_OUTCOME_BYTES = 2_000;

const CONNECT_TIMEOUT_MS = 10_000;
const PRECHECK_TIMEOUT_MS = 30_000;
const HEARTBEAT_MS = 2_000;
const KEEPALIVE_MS = 10_000;
/**
 * How long the requester may go without reading before the copy is aborted. The backup that makes the copy blocks the
 * server's commits near its end, and other requesters are waiting. Spec: PEER-5
 */
const STALL_TIMEOUT_MS = 20_000;

/**
 * Computes the value by which one end proves that it knows the password. It is bound to this TLS connection, so a man
 * in the middle cannot replay it on another one.
 */
export function computePasswordProof(role: "asker" | "source", password: string, socket: TLSSocket): string {
  const binding = socket.exportKeyingMaterial(32, "EXPERIMENTAL interrex copy", Buffer.from(role));
  return createHmac("sha256", password).update(binding).digest("base64url");
}

export function isSameProof(given: unknown, expected: string): boolean {
  const [a, b] = [Buffer.from(String(given)), Buffer.from(expected)];
  return a.length === b.length && timingSafeEqual(a, b);
}

function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Serves copies one at a time, because a server cannot run two backups at once. */
export class CopyServer {
  readonly #source: CopySource | null;
  #last: Promise<unknown> = Promise.resolve();

  constructor(source: CopySource | null) {
    this.#source = source;
  }

  /** Handles an authenticated request, whose body is the requester's password proof. Never rejects. */
  async serveCopy({ from, body }: { from: string; body: string }, response: ServerResponse): Promise<void> {
    const gone = new AbortController();
    response.once("close", () => gone.abort());
    let outcome = COMPLETE;
    let warnings: string[] = [];
    try {
      const { source, proof } = await this.#admit(body, response.socket as TLSSocket);
      const heartbeat = setInterval(() => response.headersSent || response.writeProcessing(), HEARTBEAT_MS);
      const turn = this.#last.then(() => send(source, { from, proof, response, signal: gone.signal }));
      this.#last = turn.catch(() => {});
      warnings = (await turn.finally(() => clearInterval(heartbeat))) ?? [];
    } catch (error) {
      outcome = errorMessage(error);
    }
    const outcomeFields = { [OUTCOME]: encoded(outcome), [WARNINGS]: encoded(warnings.join("\n")) };
    if (response.headersSent) response.addTrailers(outcomeFields);
    else response.writeHead(409, { ...outcomeFields, connection: "close" });
    response.end();
  }

  /**
   * Handles an authenticated `COPY_PRECHECK`. Never rejects. If the server cannot be queried, no obstacle is reported,
   * because that is no reason to refuse a copy.
   */
  async servePrecheck(response: ServerResponse): Promise<void> {
    const blocker = await this.#source?.findBlocker().catch(() => null);
    response.writeHead(blocker ? 409 : 204, { [OUTCOME]: encoded(blocker ?? COMPLETE), connection: "close" }).end();
  }

  async #admit(given: string, socket: TLSSocket): Promise<{ source: CopySource; proof: string }> {
    const source = this.#source;
    if (!source) throw new Error("it has no MariaDB server");
    const password = await source.password();
    if (password === "" || !isSameProof(given, computePasswordProof("asker", password, socket)))
      throw new Error(
        "the replication account's password differs: write the same to server.password_file on both hosts",
      );
    return { source, proof: computePasswordProof("source", password, socket) };
  }
}

async function send(
  source: CopySource,
  { from, proof, response, signal }: { from: string; proof: string; response: ServerResponse; signal: AbortSignal },
): Promise<string[] | void> {
  signal.throwIfAborted();
  const size = await source.prepare();
  signal.throwIfAborted();
  response.writeHead(200, {
    [PROOF_HEADER]: proof,
    [SIZE_HEADER]: size,
    trailer: `${OUTCOME}, ${WARNINGS}`,
    connection: "close",
  });
  response.flushHeaders();
  let flowedMs = performance.now();
  response.on("drain", () => (flowedMs = performance.now()));
  const watch = setInterval(() => {
    if (!response.writableNeedDrain) flowedMs = performance.now();
    else if (performance.now() - flowedMs > STALL_TIMEOUT_MS) response.destroy();
  }, HEARTBEAT_MS);
  return source.write(from, response, signal).finally(() => clearInterval(watch));
}

/**
 * Fetches a copy of the peer's server into `wanted.into`. Rejects with a message for the operator unless the copy has
 * arrived completely. If `into` is null, it only asks whether a copy would be complete.
 */
export async function fetchCopy(peer: PeerTarget, wanted: CopyRequest, lookup?: LookupFunction): Promise<void> {
  if (wanted.into === null) return precheckCopy(peer, wanted, lookup);
  const { password, into, signal, onWait, onBytes, onWarning } = wanted;
  const socket = await connectForCopy(peer, signal, lookup);
  const agentName = `the agent of '${peer.to}'`;
  const lost = (error: unknown): never => {
    throw new Error(`the connection to ${agentName} was lost (${errorMessage(error)}): its log may say why`);
  };
  try {
    const [body, expected] = [
      computePasswordProof("asker", password, socket),
      computePasswordProof("source", password, socket),
    ];
    const headers = buildSignedHeaders(peer, { ...COPY, body });
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const outgoing = request({ ...peer.endpoint, ...COPY, createConnection: () => socket, headers, signal }, resolve);
      outgoing.on("information", onWait).on("error", reject).end(body);
    }).catch(lost);
    if (response.statusCode !== 200) {
      const why = readOutcome(response.headers) ?? `HTTP ${response.statusCode}`;
      throw new Error(`${agentName} gives no copy: ${why}`);
    }
    if (!isSameProof(response.headers[PROOF_HEADER], expected))
      throw new Error(`what answers as ${agentName} does not know the replication account's password`);
    const totalBytes = Number(response.headers[SIZE_HEADER]) || 0;
    let copiedBytes = 0;
    response.on("data", (chunk: Buffer) => onBytes((copiedBytes += chunk.length), totalBytes));
    response.pipe(into, { end: false });
    await finished(response, { signal }).catch(lost);
    for (const line of readOutcome(response.trailers, WARNINGS)?.split("\n") ?? []) if (line !== "") onWarning?.(line);
    const outcome = readOutcome(response.trailers);
    if (outcome !== COMPLETE) throw new Error(`the copy has failed on '${peer.to}': ${outcome ?? "it is not whole"}`);
    into.end();
  } finally {
    socket.destroy();
  }
}

async function precheckCopy(peer: PeerTarget, precheck: CopyCheckRequest, lookup?: LookupFunction): Promise<void> {
  const signal = AbortSignal.any([precheck.signal, AbortSignal.timeout(PRECHECK_TIMEOUT_MS)]);
  const socket = await connectForCopy(peer, signal, lookup);
  const headers = buildSignedHeaders(peer, { ...COPY_PRECHECK, body: "" });
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request({ ...peer.endpoint, ...COPY_PRECHECK, createConnection: () => socket, headers, signal }, resolve)
      .on("error", reject)
      .end();
  }).finally(() => socket.destroy());
  if (response.statusCode === 409)
    precheck.onBlocker(`'${peer.to}' is not copied, because ${readOutcome(response.headers)}`);
}

function encoded(text: string): string {
  return Buffer.from(text).subarray(0, MAX_OUTCOME_BYTES).toString("base64");
}

function readOutcome(fields: NodeJS.Dict<string | string[]>, name = OUTCOME): string | null {
  const value = fields[name];
  return typeof value === "string" ? Buffer.from(value, "base64").toString() : null;
}

async function connectForCopy(peer: PeerTarget, cancel: AbortSignal, lookup?: LookupFunction): Promise<TLSSocket> {
  const { to, endpoint } = peer;
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), CONNECT_TIMEOUT_MS);
  const socket = await connectTo(peer, { signal: AbortSignal.any([cancel, timeout.signal]), lookup })
    .catch((error: unknown) => {
      const why = timeout.signal.aborted ? `no answer within ${CONNECT_TIMEOUT_MS / 1_000} s` : errorMessage(error);
      const where = hostAndPort(endpoint.host, endpoint.port);
      throw new Error(`the agent of '${to}' is not reached at ${where} (${why}): start it, or let this host through`);
    })
    .finally(() => clearTimeout(timer));
  return socket.setKeepAlive(true, KEEPALIVE_MS);
}
