/** Options and certificate files for serving TLS, shared by `rex coordinator`, its setup and the connector. */
import { createPrivateKey, type X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext } from "node:tls";
import { parseCertificates } from "./certificates.ts";

export interface TlsOptions {
  /** Additional names and addresses for a certificate that the coordinator's own CA issues. */
  names: string[];
  /** The operator's certificate and key, used instead of the coordinator's own CA. */
  files: CertificateFiles | null;
  /** Whether the same port also serves plain http. */
  servesHttp: boolean;
}

export interface CertificateFiles {
  cert: string;
  key: string;
}

/** The file in the data folder that holds the certificate of the coordinator's own CA. */
export const CA_FILE = "ca.pem";
/** The JSON file in the data folder that records when each client address last used plain http. */
export const HTTP_CLIENTS_FILE = "http-clients.json";

/** A certificate chain and the private key of its first certificate, as PEM. */
export interface TlsIdentity {
  cert: string;
  key: string;
  chain: X509Certificate[];
}

const FLAGS = { cert: "--tls-cert", key: "--tls-key" };

/**
 * Reads and validates a certificate and its key. Throws an Error whose message names the setting, the file and the
 * remedy. `settings` holds the names of the flags or keys with which the operator gave the files.
 */
export function readTlsIdentity(files: CertificateFiles, settings: CertificateFiles = FLAGS): TlsIdentity {
  const [cert, key] = [readConfiguredFile(settings.cert, files.cert), readConfiguredFile(settings.key, files.key)];
  const chain = parseCertificates(cert);
  const [leaf] = chain;
  if (!leaf)
    throw new Error(`${settings.cert} ${files.cert} holds no certificate: give PEM, the server's certificate first`);
  if (!matchesPrivateKey(leaf, key)) {
    throw new Error(
      `${settings.key} ${files.key} is not the key of ${files.cert}: give the matching key as PEM, without a passphrase`,
    );
  }
  try {
    createSecureContext({ cert, key });
  } catch (error) {
    throw new Error(`${settings.cert} ${files.cert} cannot be used (${(error as Error).message}): get another`, {
      cause: error,
    });
  }
  return { cert, key, chain };
}

export function isValidNow({ validFrom, validTo }: X509Certificate): boolean {
  return Date.parse(validFrom) <= Date.now() && Date.now() < Date.parse(validTo);
}

function matchesPrivateKey(certificate: X509Certificate, key: string): boolean {
  try {
    return certificate.checkPrivateKey(createPrivateKey({ key, passphrase: "" }));
  } catch {
    return false;
  }
}

function readConfiguredFile(setting: string, path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new Error(`${setting} ${path} cannot be read (${code}): name a file that this account may read`, {
      cause: error,
    });
  }
}
