/**
 * Transfers a server's configuration from its agent to a joining host. As with a copy, both ends prove that they know
 * the replication password, because connector-only hosts also hold the peer key. Spec: PEER-6
 */
import { type IncomingMessage, request, type ServerResponse } from "node:http";
import type { TLSSocket } from "node:tls";
import * as z from "zod";
import { zConfiguration, type Configuration, type ConfigurationSource } from "../../engine/configuration.ts";
import { readJson } from "../../os/json.ts";
import { type PeerTarget, buildSignedHeaders } from "./signed-request.ts";
import { connectTo } from "./connect.ts";
import { isSameProof, computePasswordProof } from "./copy.ts";
import { readBody } from "../read-body.ts";

export const CONFIGURATION = { method: "POST", path: "/configuration" } as const;

const PROOF_HEADER = "interrex-proof";
const CONNECT_TIMEOUT_MS = 10_000;
/** This is long because the source inspects every database. */
const RESPONSE_TIMEOUT_MS = 120_000;
const MAX_RESPONSE_BYTES = 64 * 2 ** 20;

const zConfigurationRequest = z.object({ user: z.string(), proof: z.string() });

/** Handles an authenticated request. Never rejects. */
export async function serveConfiguration(
  source: ConfigurationSource | null | undefined,
  body: string,
  response: ServerResponse,
): Promise<void> {
  const socket = response.socket as TLSSocket;
  const respond = (status: number, text: string, proof = "") =>
    void response.writeHead(status, { [PROOF_HEADER]: proof, connection: "close" }).end(text);
  const parsed = readJson(body, zConfigurationRequest);
  if (!source || !parsed) return respond(404, "");
  try {
    const password = source.password(parsed.user);
    if (password === "" || !isSameProof(parsed.proof, computePasswordProof("asker", password, socket)))
      return respond(403, `its password file has ${password === "" ? "no" : "another"} password for that account`);
    const proof = computePasswordProof("source", password, socket);
    respond(200, JSON.stringify(await source.read()), proof);
  } catch (error) {
    respond(503, error instanceof Error ? error.message : String(error));
  }
}

/** Fetches the configuration of the peer's server. Rejects with a message for the operator. */
export async function fetchConfiguration(
  peer: PeerTarget,
  { user, password }: { user: string; password: string },
): Promise<Configuration> {
  const socket = await connectTo(peer, { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
  try {
    const body = JSON.stringify({ user, proof: computePasswordProof("asker", password, socket) });
    const expected = computePasswordProof("source", password, socket);
    const headers = buildSignedHeaders(peer, { ...CONFIGURATION, body });
    const options = { createConnection: () => socket, headers, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request({ ...peer.endpoint, ...CONFIGURATION, ...options }, resolve)
        .on("error", reject)
        .end(body);
    });
    const text = await readBody(response, MAX_RESPONSE_BYTES);
    if (text === null) throw new Error("its answer is too large");
    if (response.statusCode !== 200) throw new Error(text || `HTTP ${response.statusCode}`);
    if (!isSameProof(response.headers[PROOF_HEADER], expected))
      throw new Error(`it does not know the password of ${user}`);
    const configuration = readJson(text, zConfiguration);
    if (configuration === null) throw new Error("its answer is not understood");
    return configuration;
  } finally {
    socket.destroy();
  }
}
