/**
 * Checks the certificate of a connector that terminates TLS, whether it can be renewed, and the CA by which the
 * connector verifies servers.
 */
import { existsSync, readFileSync, statSync } from "node:fs";
import { readIfExists } from "#shared/io/read-file.ts";
import { certificatesIn } from "#shared/net/certificates.ts";
import type { CertificateFiles } from "#shared/net/served.ts";
import type { AgentConfig } from "../../config/config.ts";
import {
  endsTls,
  identityIn,
  operatorFiles,
  operatorIdentity,
  storedFile,
} from "../../member/connector/certificate/identity.ts";
import { namesOf, requestCertificate } from "../../member/connector/certificate/request.ts";
import { Addresses, configuredFor } from "../../member/coordinator/addresses.ts";
import { failing, judgeExpiry, type Requirement, type Verdict, warning, well } from "../../engine/requirements.ts";

const HARM = "clients that verify it cannot connect after it expires";
const SOON_DAYS = 14;

export const CONNECTOR_TLS: Requirement<AgentConfig>[] = [
  {
    code: "connector-certificate",
    line: "connector's certificate",
    must: `a connector that ends TLS has a certificate that is valid for ${SOON_DAYS} more days, or can get one`,
    judge(config) {
      if (!endsTls(config)) return [];
      const files = operatorFiles(config);
      return files ? judgeFiles(files) : judgeIssued(config);
    },
  },
  {
    code: "connector-key",
    line: "connector's key",
    must: "others cannot read the key of that certificate",
    judge(config) {
      const key = endsTls(config) && operatorFiles(config)?.key;
      const isOpen = key && existsSync(key) && (statSync(key).mode & 0o007) !== 0;
      return isOpen ? warning(`others can read or write ${key}`, `chmod 600 ${key}`) : [];
    },
  },
  {
    code: "servers-ca",
    line: "servers' CA",
    must: "the connector's `server_ca_file` holds a certificate, and is used",
    judge({ connector }) {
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
        return certificatesIn(readFileSync(path, "utf8")).length > 0 ? [] : unusable("holds no certificate");
      } catch (error) {
        return unusable(`cannot be read (${(error as NodeJS.ErrnoException).code})`);
      }
    },
  },
];

function judgeFiles(files: CertificateFiles): Verdict {
  try {
    const { validFrom, validTo } = operatorIdentity(files).certificate;
    if (Date.parse(validFrom) > Date.now())
      return warning(`${files.cert} is valid only from ${validFrom}`, "set this host's clock, or get another");
    return judgeExpiry(validTo, HARM, `renew ${files.cert}; the agent reads it automatically`, SOON_DAYS);
  } catch (error) {
    const [found = "", remedy] = (error as Error).message.split(/: (?!.*: )/);
    return failing(found, remedy);
  }
}

/**
 * Tests renewal by requesting a certificate and discarding it. That is harmless, because the coordinator keeps no
 * record of the certificates that it issues.
 */
async function judgeIssued(config: AgentConfig): Promise<Verdict> {
  const asked = requestCertificate(configuredFor(config, new Addresses(config).current), namesOf(config));
  const failure = await asked.then(
    () => null,
    (error: unknown) => (error as Error).message,
  );
  const validTo = storedEnd(config);
  if (failure !== null) {
    const found =
      validTo === null
        ? "none is stored, so clients that verify cannot connect"
        : `it ends ${validTo}, and is not renewed`;
    return warning(found, failure);
  }
  if (validTo === null) return well("the agent gets one from the dataservice's CA");
  return judgeExpiry(validTo, HARM, "start the agent; if it runs, its log says why renewal fails", SOON_DAYS);
}

function storedEnd(config: AgentConfig): string | null {
  try {
    return identityIn(readIfExists(storedFile(config)) ?? "", "dataservice").certificate.validTo;
  } catch {
    return null;
  }
}
