/**
 * Loads a connector's certificate and key from one of three sources: the operator's files, the dataservice's CA, or
 * self-signing.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { join } from "node:path";
import { readTlsIdentity, type CertificateFiles } from "#shared/net/server-tls.ts";
import { createIssuer, issueServer, newKey, exportPrivateKeyPem } from "#shared/x509/issue.ts";
import type { AgentConfig } from "../../../config/config.ts";

const DAY_MS = 86_400_000;
const KEYS = { cert: "connector.tls_cert_file", key: "connector.tls_key_file" };

export interface ConnectorIdentity {
  source: "operator" | "dataservice" | "self-signed";
  pem: { cert: string; key: string };
  certificate: X509Certificate;
}

/** Whether this host's connector terminates TLS. */
export function terminatesTls({ connector }: Pick<AgentConfig, "connector">): boolean {
  return connector !== undefined && connector.client_tls !== "passthrough";
}

/** The paths of the operator's certificate and key. Null if the certificate is to come from the dataservice's CA. */
export function operatorFiles({ connector }: Pick<AgentConfig, "connector">): CertificateFiles | null {
  const { tls_cert_file: cert, tls_key_file: key } = connector ?? {};
  return cert === undefined || key === undefined ? null : { cert, key };
}

/**
 * Loads the operator's certificate and private key. Throws an Error whose message names the setting, the file and the
 * remedy.
 */
export function operatorIdentity(files: CertificateFiles): ConnectorIdentity {
  const { cert, key } = readTlsIdentity(files, KEYS);
  return { source: "operator", pem: { cert, key }, certificate: new X509Certificate(cert) };
}

/**
 * The file that stores the certificate from the dataservice's CA and its key. They share one file, so that a crash
 * leaves both or neither.
 */
export function storedFile({ state_directory }: Pick<AgentConfig, "state_directory">): string {
  return join(state_directory, "connector.pem");
}

/** Parses a PEM text with a key and its certificate. Throws if either is missing, or they do not match. */
export function parseIdentity(pem: string, source: ConnectorIdentity["source"]): ConnectorIdentity {
  const certificate = new X509Certificate(pem);
  if (!certificate.checkPrivateKey(createPrivateKey(pem))) throw new Error("the certificate is for another key");
  return { source, pem: { cert: certificate.toString(), key: pem }, certificate };
}

/**
 * Creates a self-signed certificate. It is enough for clients that do not verify certificates, which is the default for
 * most.
 */
export function selfSignedIdentity(): ConnectorIdentity {
  const key = newKey();
  const itself = createIssuer(key, "Interrex connector");
  const validity = { fromMs: Date.now() - 7 * DAY_MS, untilMs: Date.now() + 3_650 * DAY_MS };
  return parseIdentity(exportPrivateKeyPem(key) + issueServer(itself, itself, ["localhost"], validity), "self-signed");
}
