/** Writes `rex.toml` next to the agent's configuration, so that `rex` on the coordinator's host needs no flags. */
import { join } from "node:path";
import { rootCertificates } from "node:tls";
import { parseCertificates } from "#shared/net/certificates.ts";
import { CA_FILE, type TlsOptions } from "#shared/net/server-tls.ts";
import { readCertificateChain } from "./serve-options.ts";
import { COORDINATOR_STATE } from "./unit.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { SetupError, readIfExistsForSetup, writeFile } from "../../agent/os/file-changes.ts";
import type { Plan } from "../../agent/tools/setup/changes.ts";

const HEADER = "# Written by `rex coordinator setup`. Delete this line to keep changes of your own.";

export function isOwnConsoleFile(text: string): boolean {
  return text.startsWith(HEADER);
}

/** The file is world-readable, because it holds no secret. It only names the token's file, which root can read. */
export function planConsoleFile(host: Host, url: string, tls: TlsOptions): Pick<Plan, "changes" | "tasks"> {
  const path = join(host.configuration, "rex.toml");
  const keys = { url, token_file: join(COORDINATOR_STATE, "secrets.json"), ca_file: findCaFile(tls) };
  const lines = Object.entries(keys).flatMap(([key, value]) => (value ? [`${key} = ${JSON.stringify(value)}`] : []));
  const present = readIfExistsForSetup(path);
  if (present === null || isOwnConsoleFile(present)) {
    const content = [HEADER, ...lines, ""].join("\n");
    return { changes: writeFile({ path, content, mode: 0o644 }, `write ${path}`, lines), tasks: [] };
  }
  const why = `${path} is your own. For this coordinator it needs`;
  return { changes: [], tasks: present.includes(url) ? [] : [{ why, lines, isAdvice: true }] };
}

/** Returns the CA file that the console must trust, or null for a public CA. */
function findCaFile({ files }: TlsOptions): string | null {
  if (!files) return join(COORDINATOR_STATE, CA_FILE);
  const chain = readCertificateChain(files);
  const isSignedBy = (issuers: typeof chain) => (each: (typeof chain)[number]) =>
    issuers.some((issuer) => each.issuer === issuer.subject && each.verify(issuer.publicKey));
  if (chain.some(isSignedBy(parseCertificates(rootCertificates.join("\n"))))) return null;
  if (chain.some((each) => isSignedBy([each])(each))) return files.cert;
  throw new SetupError([
    `--tls-cert ${files.cert} leads to no public CA: append the certificates of your CA up to its root, which joining hosts take from there`,
  ]);
}
