/** What `rex coordinator`, its setup and the connector know about serving TLS. */
import { createPrivateKey, type X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext } from "node:tls";
import { certificatesIn } from "./certificates.ts";

export interface TlsOptions {
  /** More names and addresses for a certificate of its own CA. */
  names: string[];
  /** The operator's files, in place of its own CA. */
  files: CertificateFiles | null;
  /** Whether the same port also serves plain http. */
  servesHttp: boolean;
}

export interface CertificateFiles {
  cert: string;
  key: string;
}

/** In the data folder: the certificate of its own CA. */
export const CA_FILE = "ca.pem";
/** In the data folder: when each address last sent plain http, as JSON. */
export const HTTP_CLIENTS_FILE = "http-clients.json";

/** A chain of certificates and the key of the first, as PEM. */
export interface Identity {
  cert: string;
  key: string;
  chain: X509Certificate[];
}

const FLAGS = { cert: "--tls-cert", key: "--tls-key" };

/** Throws an Error whose message names the setting, the file and the remedy. `settings`: where the operator has named the files. */
export function readIdentity(files: CertificateFiles, settings: CertificateFiles = FLAGS): Identity {
  const [cert, key] = [read(settings.cert, files.cert), read(settings.key, files.key)];
  const chain = certificatesIn(cert);
  const [own] = chain;
  if (!own)
    throw new Error(`${settings.cert} ${files.cert} holds no certificate: give PEM, the server's certificate first`);
  if (!isKeyOf(own, key)) {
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

function isKeyOf(certificate: X509Certificate, key: string): boolean {
  try {
    return certificate.checkPrivateKey(createPrivateKey({ key, passphrase: "" }));
  } catch {
    return false;
  }
}

function read(setting: string, path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new Error(`${setting} ${path} cannot be read (${code}): name a file that this account may read`, {
      cause: error,
    });
  }
}
