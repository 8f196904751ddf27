/**
 * Checks the certificate of a connector that terminates TLS, whether it can be renewed, and the CA by which the
 * connector verifies servers.
 */
import { existsSync, readFileSync, statSync } from "node:fs";
import { readIfExists } from "#shared/io/read-file.ts";
import { parseCertificates } from "#shared/net/certificates.ts";
import type { CertificateFiles } from "#shared/net/server-tls.ts";
import type { AgentConfig } from "../../config/config.ts";
import {
  terminatesTls,
  parseIdentity,
  operatorFiles,
  operatorIdentity,
  storedFile,
} from "../../member/connector/certificate/identity.ts";
import { listCertificateNames, requestCertificate } from "../../member/connector/certificate/request.ts";
import { Addresses, configuredFor } from "../../member/coordinator/addresses.ts";
import {
  failing,
  checkCertificateExpiry,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
} from "../../engine/requirements.ts";

const EXPIRY_EFFECT = "clients that verify it cannot connect after it expires";
const EXPIRY_WARNING_DAYS = 14;

export const CONNECTOR_TLS: Requirement<AgentConfig>[] = [
  {
    code: "connector-certificate",
    line: "connector's certificate",
    must: `a connector that ends TLS has a certificate that is valid for ${EXPIRY_WARNING_DAYS} more days, or can get one`,
    evaluate(config) {
      if (!terminatesTls(config)) return [];
      const files = operatorFiles(config);
      return files ? checkOperatorCertificate(files) : checkIssuedCertificate(config);
    },
  },
  {
    code: "connector-key",
    line: "connector's key",
    must: "others cannot read the key of that certificate",
    evaluate(config) {
      const key = terminatesTls(config) && operatorFiles(config)?.key;
      const isWorldAccessible = key && existsSync(key) && (statSync(key).mode & 0o007) !== 0;
      return isWorldAccessible ? warning(`others can read or write ${key}`, `chmod 600 ${key}`) : [];
    },
  },
  {
    code: "servers-ca",
    line: "servers' CA",
    must: "the connector's `server_ca_file` holds a certificate, and is used",
    evaluate({ connector }) {
      const path = connector?.server_ca_file;
      if (!connector || path === undefined) return [];
      if (!connector.server_tls.startsWith("verify-")) {
        const found = `connector.server_ca_file is not used: with server_tls = "${connector.server_tls}" no certificate is checked`;
        return warning(found, 'set server_tls = "verify-full", or remove server_ca_file');
      }
      const unusable = (why: string) =>
        failing(
          `connector.server_ca_file ${path} ${why}, so the connector refuses the logins that it must encrypt`,
          "put the certificate of the servers' CA there, as PEM",
        );
      try {
        return parseCertificates(readFileSync(path, "utf8")).length > 0 ? [] : unusable("holds no certificate");
      } catch (error) {
        return unusable(`cannot be read (${(error as NodeJS.ErrnoException).code})`);
      }
    },
  },
];

function checkOperatorCertificate(files: CertificateFiles): CheckFinding {
  try {
    const { validFrom, validTo } = operatorIdentity(files).certificate;
    if (Date.parse(validFrom) > Date.now())
      return warning(`${files.cert} is valid only from ${validFrom}`, "set this host's clock, or get another");
    return checkCertificateExpiry(
      validTo,
      EXPIRY_EFFECT,
      `renew ${files.cert}; the agent reads it automatically`,
      EXPIRY_WARNING_DAYS,
    );
  } catch (error) {
    const [found = "", remedy] = (error as Error).message.split(/: (?!.*: )/);
    return failing(found, remedy);
  }
}

/**
 * Tests renewal by requesting a certificate and discarding it. That is harmless, because the coordinator keeps no
 * record of the certificates that it issues.
 */
async function checkIssuedCertificate(config: AgentConfig): Promise<CheckFinding> {
  const request = requestCertificate(
    configuredFor(config, new Addresses(config).current),
    listCertificateNames(config),
  );
  const failure = await request.then(
    () => null,
    (error: unknown) => (error as Error).message,
  );
  const validTo = readStoredExpiry(config);
  if (failure !== null) {
    const found =
      validTo === null
        ? "none is stored, so clients that verify cannot connect"
        : `it ends ${validTo}, and is not renewed`;
    return warning(found, failure);
  }
  if (validTo === null) return passing("the agent gets one from the dataservice's CA");
  return checkCertificateExpiry(
    validTo,
    EXPIRY_EFFECT,
    "start the agent; if it runs, its log says why renewal fails",
    EXPIRY_WARNING_DAYS,
  );
}

function readStoredExpiry(config: AgentConfig): string | null {
  try {
    return parseIdentity(readIfExists(storedFile(config)) ?? "", "dataservice").certificate.validTo;
  } catch {
    return null;
  }
}
