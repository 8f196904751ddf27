/**
 * Requests to a peer whose answer counts. The answer carries a MAC over itself and over this very request. So an answer
 * from a host that has taken over the address since, or to an earlier request, proves nothing.
 */
import { type Agent, type ClientRequest, request } from "node:http";
import type { Endpoint } from "#shared/domain/messages.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { readBody } from "../read-body.ts";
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
  signal?: AbortSignal | undefined;
  /** The longest answer; a longer one counts as none. */
  maxBytes?: number;
}

export interface Question {
  method: string;
  path: string;
  body: string;
}

/** A kept connection turned out to be closed at the other end. */
export class StaleConnection extends Error {}

/** The headers of a signed request. */
export function headersOf({ from, to, key }: Addressed, { method, path, body }: Question) {
  return {
    [SIGNATURE_HEADER]: sign(key, { method, path, body, from, to, atWallMs: Date.now() }),
    "user-agent": USER_AGENT.agent,
    "content-length": Buffer.byteLength(body),
  };
}

/** Rejects when the peer is not reached within `timeoutMs`, or the answer is not authentic. Spec: NET-2 */
export function askPeer(
  peer: Addressed,
  question: Question,
  { agent, timeoutMs, signal, maxBytes = MAX_ANSWER_BYTES }: Asking,
): Promise<{ status: number; body: string }> {
  const { to, endpoint, key } = peer;
  const { method, path, body } = question;
  const headers = headersOf(peer, question);
  return new Promise((resolve, reject) => {
    const outgoing = request({ ...endpoint, method, path, agent, headers, signal }, (response) => {
      readBody(response, maxBytes)
        .then((text) => {
          if (text === null) throw new Error("the answer is too large");
          const answer = { status: response.statusCode ?? 0, body: text };
          const asked = readClaim(headers[SIGNATURE_HEADER]);
          const isAuthentic = asked && isAnswerSigned(key, asked.mac, answer, response.headers[ANSWER_HEADER]);
          return isAuthentic ? resolve(answer) : reject(new Error(`HTTP ${answer.status}, not signed by '${to}'`));
        })
        .catch(reject);
    });
    outgoing.on("error", (error: NodeJS.ErrnoException) => {
      const isStale = outgoing.reusedSocket && (error.code === "ECONNRESET" || error.code === "EPIPE");
      reject(isStale ? new StaleConnection(error.message) : error);
    });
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
