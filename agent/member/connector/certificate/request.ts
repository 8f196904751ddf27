/** Asks the dataservice's CA for a connector's certificate. The key is made here, and never leaves this host. */
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import type { LookupFunction } from "node:net";
import { USER_AGENT } from "#shared/domain/version.ts";
import { listLocalAddresses, listLocalHostNames } from "#shared/net/own-names.ts";
import { createHttpAgent, resolveApiUrl, createHttpTarget } from "#shared/net/http-target.ts";
import { isCertificateName, MAX_CERTIFICATE_NAMES, type CertificateRequest } from "#shared/protocol/certificates.ts";
import { newKey, exportPrivateKeyPem, exportPublicKeyDer } from "#shared/x509/issue.ts";
import type { AgentConfig } from "../../../config/config.ts";
import { describeFailure } from "../../coordinator/failures.ts";
import { readBody } from "../../read-body.ts";

const REQUEST_TIMEOUT_MS = 4_000;
const MAX_RESPONSE_BYTES = 65_536;
const EVERY_ADDRESS = new Set(["0.0.0.0", "::"]);

export type Requester = Pick<AgentConfig, "coordinator" | "ca" | "proxy" | "dataservice" | "host" | "token">;

/**
 * The names and addresses by which clients may reach the connector. The operator's `tls_names` come first, so that they
 * survive when the list is cut to `MAX_CERTIFICATE_NAMES`.
 */
export function listCertificateNames({
  host,
  server,
  connector,
}: Pick<AgentConfig, "host" | "server" | "connector">): string[] {
  const listening = connector?.host ?? "localhost";
  const addresses = EVERY_ADDRESS.has(listening) ? [server?.host ?? "", ...listLocalAddresses()] : [listening];
  const given = connector?.tls_names?.match(/[^\s,]+/g) ?? [];
  const all = [...given, "localhost", "127.0.0.1", "::1", host, ...listLocalHostNames(), ...addresses];
  const names = all.map((name) => name.toLowerCase()).filter((name) => isCertificateName(name));
  // Clients do not connect to link-local addresses, and a container host has hundreds of them.
  return [...new Set(names)].filter((name) => !name.startsWith("fe80:")).slice(0, MAX_CERTIFICATE_NAMES);
}

/** Returns a new key and its certificate as one PEM text, not yet validated. Rejects with the reason and the remedy. */
export async function requestCertificate(
  requester: Requester,
  names: string[],
  lookup?: LookupFunction,
): Promise<string> {
  const key = newKey();
  const payload = { publicKey: exportPublicKeyDer(key).toString("base64"), names };
  const { status, body } = await post(requester, payload, lookup).catch((error: unknown) => {
    throw new Error(`the coordinator gives no answer (${describeFailure(error)}): let this host reach it`, {
      cause: error,
    });
  });
  const { certificate, code, detail } = parseFields(body);
  if (status === 200 && typeof certificate === "string") return exportPrivateKeyPem(key) + certificate;
  if (code === "not-found") throw new Error("the coordinator is of a version without a CA: upgrade it");
  throw new Error(`the coordinator answers ${status}${typeof detail === "string" ? `: ${detail}` : ""}`);
}

/**
 * Sends the certificate request to the coordinator. It avoids `fetch`, whose code would stay in the agent's memory.
 * Redirects are not followed, because they could leak the token.
 */
async function post(
  requester: Requester,
  payload: CertificateRequest,
  lookup: LookupFunction | undefined,
): Promise<{ status: number; body: string }> {
  const { coordinator, dataservice, host, token } = requester;
  const route = createHttpTarget(coordinator, requester);
  const url = resolveApiUrl(route, `v1/dataservices/${dataservice}/hosts/${host}/certificate`);
  const request = (url.protocol === "https:" ? httpsRequest : httpRequest)(url, {
    method: "POST",
    agent: createHttpAgent(route, { connectMs: REQUEST_TIMEOUT_MS / 2, lookup }),
    headers: { authorization: `Bearer ${token}`, "user-agent": USER_AGENT.agent, "content-type": "application/json" },
  });
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  signal.addEventListener("abort", () => request.destroy(new Error("timed out")));
  try {
    // Once the response has begun, errors are reported by its stream.
    request.on("error", () => {}).end(JSON.stringify(payload));
    const [response] = (await once(request, "response", { signal })) as [IncomingMessage];
    const body = await readBody(response, MAX_RESPONSE_BYTES);
    if (body === null) throw new Error(`more than ${MAX_RESPONSE_BYTES} bytes`);
    return { status: response.statusCode ?? 0, body };
  } finally {
    request.destroy();
  }
}

function parseFields(body: string): Record<string, unknown> {
  try {
    return { ...(JSON.parse(body) as object) };
  } catch {
    return {};
  }
}
