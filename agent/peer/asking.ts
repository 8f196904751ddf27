/**
 * Requests to a peer whose answer counts. The answer carries a MAC over itself and over this very request. So an answer
 * from a host that has taken over the address since, or to an earlier request, proves nothing.
 */
import { type Agent, type ClientRequest, request } from "node:http";
import type { LookupFunction, Socket } from "node:net";
import type { Endpoint } from "#shared/domain/messages.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { ANSWER_HEADER, isAnswerSigned, readClaim, sign, SIGNATURE_HEADER } from "./signature.ts";

const MAX_ANSWER_BYTES = 65_536;

/** The sender and the receiver of a request, where the receiver listens, and the key that both hold. */
export interface Addressed {
  from: string;
  to: string;
  endpoint: Endpoint;
  key: string;
}

/** The request for a tunnel. It names no address: only the peer knows where its coordinator is. */
export const TUNNEL = { method: "CONNECT", path: "coordinator:0" } as const;

export interface Asking {
  agent: Agent;
  timeoutMs: number;
  nowWallMs: () => number;
  /** The longest answer; a longer one counts as none. */
  maxBytes?: number;
}

/** Rejects when the peer is not reached within `timeoutMs`, or the answer is not authentic. Spec: NET-2 */
export function askPeer(
  { from, to, endpoint, key }: Addressed,
  question: { method: string; path: string; body: string },
  { agent, timeoutMs, nowWallMs, maxBytes = MAX_ANSWER_BYTES }: Asking,
): Promise<{ status: number; body: string }> {
  const { method, path, body } = question;
  const signature = sign(key, { method, path, body, from, to, atWallMs: nowWallMs() });
  const headers = {
    [SIGNATURE_HEADER]: signature,
    "user-agent": USER_AGENT.agent,
    "content-length": Buffer.byteLength(body),
  };
  return new Promise((resolve, reject) => {
    const outgoing = request({ ...endpoint, method, path, agent, headers }, (response) => {
      const chunks: Buffer[] = [];
      let size = 0;
      response.on("data", (chunk: Buffer) => {
        size += chunk.length;
        if (size > maxBytes) outgoing.destroy(new Error("the answer is too large"));
        else chunks.push(chunk);
      });
      response.once("error", reject);
      response.once("end", () => {
        const answer = { status: response.statusCode ?? 0, body: Buffer.concat(chunks).toString() };
        const asked = readClaim(signature);
        const isAuthentic = asked && isAnswerSigned(key, asked.mac, answer, response.headers[ANSWER_HEADER]);
        if (isAuthentic) resolve(answer);
        else reject(new Error(`HTTP ${answer.status}, not signed by '${to}'`));
      });
    });
    outgoing.once("error", reject);
    giveUpAfter(outgoing, timeoutMs, reject);
    settleAtTheEnd(outgoing, reject);
    outgoing.end(body);
  });
}

/** Ends a request whose whole answer has not come after `ms`. An `AbortSignal` would double the processor time of a request. */
export function giveUpAfter(outgoing: ClientRequest, ms: number, reject: (error: Error) => void): void {
  const timer = setTimeout(() => {
    reject(new DOMException("no whole answer in time", "TimeoutError"));
    outgoing.destroy();
  }, ms);
  outgoing.once("close", () => clearTimeout(timer));
}

/** Not every end of a connection raises an error, and a caller that waits for this request sends no other. */
export function settleAtTheEnd(outgoing: ClientRequest, reject: (error: Error) => void): void {
  // An answer that has just arrived whole is reported in this turn.
  outgoing.once("close", () => setImmediate(() => reject(new Error("the connection was closed without an answer"))));
}

/** A connection to the coordinator through a peer, which passes the bytes on without reading them. */
export function tunnelThrough(
  { from, to, endpoint, key }: Addressed,
  { signal, nowWallMs, lookup }: { signal: AbortSignal; nowWallMs: () => number; lookup?: LookupFunction | undefined },
): Promise<Socket> {
  const signature = sign(key, { ...TUNNEL, body: "", from, to, atWallMs: nowWallMs() });
  return new Promise((resolve, reject) => {
    const headers = { [SIGNATURE_HEADER]: signature, "user-agent": USER_AGENT.agent };
    const outgoing = request({ ...endpoint, ...TUNNEL, agent: false, lookup, headers, signal });
    outgoing.once("connect", (response, socket) => {
      if (response.statusCode === 200) return resolve(socket);
      socket.destroy();
      reject(new Error(`'${to}' carries nothing: HTTP ${response.statusCode}`));
    });
    outgoing.once("response", (response) => {
      response.resume();
      reject(new Error(`'${to}' carries nothing: HTTP ${response.statusCode}`));
    });
    outgoing.once("error", reject);
    settleAtTheEnd(outgoing, reject);
    outgoing.end();
  });
}
