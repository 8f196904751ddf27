/** The certificate that setup gives a server without TLS. Spec: TLS-8 */
import { existsSync } from "node:fs";
import { issueSelfSigned } from "#shared/x509/issue.ts";
import { SETUP_CERTIFICATE_NAME } from "../../engine/server-key.ts";
import { type Change, putFile } from "../../os/file-changes.ts";

export const CERTIFICATE_TITLE = "TLS between the hosts. For a certificate of your own, change these lines";

/** Returns no change if the file exists. `owner` is the server's account. */
export function makeCertificate(path: string, owner: { uid: number; gid: number }): Change[] {
  const apply = (): void => putFile({ path, content: issueSelfSigned(SETUP_CERTIFICATE_NAME), mode: 0o600, owner });
  return existsSync(path)
    ? []
    : [{ what: `make a key and a certificate for the server in ${path}`, details: [], apply }];
}
