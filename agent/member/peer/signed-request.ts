/**
 * Signed requests to a peer whose response must be trusted. The response carries a MAC over itself and over this exact
 * request. So a response from a host that has since taken over the address, or to an earlier request, is rejected.
 */
import { type Agent, type ClientRequest, request } from "node:http";
import type { Endpoint } from "#shared/domain/messages.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { readBody } from "../read-body.ts";
import { RESPONSE_SIGNATURE_HEADER, isResponseSigned, readClaim, sign, SIGNATURE_HEADER } from "./signature.ts";

const MAX_RESPONSE_BYTES = 65_536;

/** The sender and the receiver of a request, the receiver's endpoint, and their shared key. */
export interface PeerTarget {
  from: string;
  to: string;
  endpoint: Endpoint;
  key: string;
}

/** The request for a tunnel. It names no real address, because the peer connects only to its own coordinator. */
export const TUNNEL = { method: "CONNECT", path: "coordinator:0" } as const;

export interface PeerRequestOptions {
  agent: Agent;
  timeoutMs: number;
  signal?: AbortSignal | undefined;
  /** The size limit for the response. A larger one is treated as a failure. */
  maxBytes?: number;
}

export interface OutgoingPeerRequest {
  method: string;
  path: string;
  body: string;
}

/** A keep-alive connection turned out to be closed at the other end. */
export class StaleConnection extends Error {}

/** The headers of a signed request. */
export function buildSignedHeaders({ from, to, key }: PeerTarget, { method, path, body }: OutgoingPeerRequest) {
  return {
    [SIGNATURE_HEADER]: sign(key, { method, path, body, from, to, atWallMs: Date.now() }),
    "user-agent": USER_AGENT.agent,
    "content-length": Buffer.byteLength(body),
  };
}

/** Rejects if the peer does not respond within `timeoutMs`, or its response is not authentic. Spec: NET-2 */
export function requestPeer(
  peer: PeerTarget,
  peerRequest: OutgoingPeerRequest,
  { agent, timeoutMs, signal, maxBytes = MAX_RESPONSE_BYTES }: PeerRequestOptions,
): Promise<{ status: number; body: string }> {
  const { to, endpoint, key } = peer;
  const { method, path, body } = peerRequest;
  const headers = buildSignedHeaders(peer, peerRequest);
  return new Promise((resolve, reject) => {
    const outgoing = request({ ...endpoint, method, path, agent, headers, signal }, (response) => {
      readBody(response, maxBytes)
        .then((text) => {
          if (text === null) throw new Error("the answer is too large");
          const result = { status: response.statusCode ?? 0, body: text };
          const claim = readClaim(headers[SIGNATURE_HEADER]);
          const isAuthentic =
            claim && isResponseSigned(key, claim.mac, result, response.headers[RESPONSE_SIGNATURE_HEADER]);
          return isAuthentic ? resolve(result) : reject(new Error(`HTTP ${result.status}, not signed by '${to}'`));
        })
        .catch(reject);
    });
    outgoing.on("error", (error: NodeJS.ErrnoException) => {
      const isStale = outgoing.reusedSocket && (error.code === "ECONNRESET" || error.code === "EPIPE");
      reject(isStale ? new StaleConnection(error.message) : error);
    });
    giveUpAfter(outgoing, timeoutMs, reject);
    rejectOnClose(outgoing, reject);
    outgoing.end(body);
  });
}

/**
 * Aborts a request whose complete response has not arrived after `ms`. An `AbortSignal` would double a request's CPU
 * time.
 */
export function giveUpAfter(outgoing: ClientRequest, ms: number, reject: (error: Error) => void): void {
  const timer = setTimeout(() => {
    reject(new DOMException("no whole answer in time", "TimeoutError"));
    outgoing.destroy();
  }, ms);
  outgoing.once("close", () => clearTimeout(timer));
}

/**
 * Calls `reject` when the connection closes. A connection can end without an error event. The caller would then wait
 * forever, and send no other request.
 */
export function rejectOnClose(outgoing: ClientRequest, reject: (error: Error) => void): void {
  // Deferred, so that a response that has just arrived completely resolves first.
  outgoing.once("close", () => setImmediate(() => reject(new Error("the connection was closed without an answer"))));
}
