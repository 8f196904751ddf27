/**
 * A server's configuration, on its way from its agent to a host that joins. As for a copy, both ends prove that they know the
 * password of replicas, because hosts with only a connector hold the peer key as well.
 * Spec: PEER-6
 */
import { type IncomingMessage, request, type ServerResponse } from "node:http";
import { TLSSocket } from "node:tls";
import * as z from "zod";
import { zConfiguration, type Configuration, type ConfigurationSource } from "../../engine/configuration.ts";
import { readJson } from "../../os/json.ts";
import { type Addressed, headersOf } from "./asking.ts";
import { connectTo } from "./connect.ts";
import { isSame, proofOf } from "./copy.ts";
import { readBody } from "../read-body.ts";

export const CONFIGURATION = { method: "POST", path: "/configuration" } as const;

const PROOF_HEADER = "interrex-proof";
const CONNECT_TIMEOUT_MS = 10_000;
/** The source looks into every database. */
const ANSWER_TIMEOUT_MS = 120_000;
const MAX_ANSWER_BYTES = 64 * 2 ** 20;

const zQuestion = z.object({ user: z.string(), proof: z.string() });

/** Answers an authentic request. Never rejects. */
export async function giveConfiguration(
  source: ConfigurationSource | null | undefined,
  body: string,
  response: ServerResponse,
): Promise<void> {
  const { socket } = response;
  const answer = (status: number, text: string, proof = "") =>
    void response.writeHead(status, { [PROOF_HEADER]: proof, connection: "close" }).end(text);
  const question = readJson(body, zQuestion);
  if (!source || !question || !(socket instanceof TLSSocket)) return answer(404, "");
  try {
    const password = source.password(question.user);
    if (password === "" || !isSame(question.proof, proofOf("asker", password, socket)))
      return answer(403, `its password file has ${password === "" ? "no" : "another"} password for that account`);
    const proof = proofOf("source", password, socket);
    answer(200, JSON.stringify(await source.read()), proof);
  } catch (error) {
    answer(503, error instanceof Error ? error.message : String(error));
  }
}

/** Null if the agent is too old to give it. Rejects with words for people. */
export async function fetchConfiguration(
  peer: Addressed,
  { user, password }: { user: string; password: string },
): Promise<Configuration | null> {
  const socket = await connectTo(peer, { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
  try {
    if (!(socket instanceof TLSSocket)) return null;
    const body = JSON.stringify({ user, proof: proofOf("asker", password, socket) });
    const due = proofOf("source", password, socket);
    const headers = headersOf(peer, { ...CONFIGURATION, body });
    const how = { createConnection: () => socket, headers, signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request({ ...peer.endpoint, ...CONFIGURATION, ...how }, resolve)
        .on("error", reject)
        .end(body);
    });
    const text = await readBody(response, MAX_ANSWER_BYTES);
    if (text === null) throw new Error("its answer is too large");
    if (response.statusCode === 404) return null;
    if (response.statusCode !== 200)
      throw new Error(text || `HTTP ${response.statusCode}: compare the clocks of both hosts`);
    if (!isSame(response.headers[PROOF_HEADER], due)) throw new Error(`it does not know the password of ${user}`);
    const configuration = readJson(text, zConfiguration);
    if (configuration === null) throw new Error("its answer is not understood");
    return configuration;
  } finally {
    socket.destroy();
  }
}
