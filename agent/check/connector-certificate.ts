/** Checks the certificate of a connector that ends TLS, whether it can be renewed, and the CA by which it verifies servers. */
import { readFileSync, statSync } from "node:fs";
import { certificatesIn } from "#shared/net/certificates.ts";
import type { CertificateFiles } from "#shared/net/served.ts";
import type { AgentConfig } from "../config.ts";
import { identityIn, operatorFiles, operatorIdentity, storedFile } from "../connector/certificate/identity.ts";
import { namesOf, requestCertificate } from "../connector/certificate/request.ts";
import { Addresses, configuredFor } from "../coordinator/addresses.ts";
import { checkEnd, failing, warning, well } from "../engine/check-result.ts";
import type { EngineCheck } from "../engine/engine.ts";
import { readIfThere } from "../os/files.ts";

const NAME = "connector's certificate";
const ENDING = { consequence: "clients that verify it cannot connect after its end", soonDays: 14 };

/** Never rejects. */
export async function checkConnectorCertificate(config: AgentConfig): Promise<EngineCheck[]> {
  const files = operatorFiles(config);
  return files ? checkFiles(files) : [await checkIssued(config)];
}

export function checkServersCa({ connector }: Pick<AgentConfig, "connector">): EngineCheck[] {
  const path = connector?.server_ca_file;
  if (!connector || path === undefined) return [];
  if (!connector.server_tls.startsWith("verify-")) {
    const found = `connector.server_ca_file is not used: with server_tls = "${connector.server_tls}" no certificate is checked`;
    return [warning("servers' CA", found, 'set server_tls = "verify-full", or remove server_ca_file')];
  }
  const unusable = (why: string) =>
    failing(
      "servers' CA",
      `connector.server_ca_file ${path} ${why}, so the connector refuses the logins that it must encrypt`,
      "put the certificate of the servers' CA there, as PEM",
    );
  try {
    return certificatesIn(readFileSync(path, "utf8")).length > 0 ? [] : [unusable("holds no certificate")];
  } catch (error) {
    return [unusable(`cannot be read (${(error as NodeJS.ErrnoException).code})`)];
  }
}

function checkFiles(files: CertificateFiles): EngineCheck[] {
  try {
    const { validFrom, validTo } = operatorIdentity(files).certificate;
    const remedy = `renew ${files.cert}; the agent reads it by itself`;
    const validity =
      Date.parse(validFrom) > Date.now()
        ? warning(NAME, `${files.cert} is valid only from ${validFrom}`, "set this host's clock, or get another")
        : checkEnd(NAME, validTo, { ...ENDING, remedy });
    if ((statSync(files.key).mode & 0o007) === 0) return [validity];
    return [validity, warning("connector's key", `others can read or write ${files.key}`, `chmod 600 ${files.key}`)];
  } catch (error) {
    const [found = "", remedy] = (error as Error).message.split(/: (?!.*: )/);
    return [failing(NAME, found, remedy)];
  }
}

/** The coordinator stores nothing of a certificate, so one is asked for and thrown away. */
async function checkIssued(config: AgentConfig): Promise<EngineCheck> {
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
    return warning(NAME, found, failure);
  }
  if (validTo === null) return well(NAME, "the agent gets one from the dataservice's CA");
  return checkEnd(NAME, validTo, { ...ENDING, remedy: "start the agent; if it runs, its log says why it renews none" });
}

function storedEnd(config: AgentConfig): string | null {
  try {
    return identityIn(readIfThere(storedFile(config)) ?? "", "dataservice").certificate.validTo;
  } catch {
    return null;
  }
}
