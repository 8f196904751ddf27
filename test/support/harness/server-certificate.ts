/** Gives test servers the certificate that setup would give them off loopback. */
import { appendFileSync, chownSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { issueSelfSigned } from "#shared/x509/issue.ts";
import { SETUP_CERTIFICATE_NAME } from "../../../agent/engine/server-key.ts";
import type { Database } from "./database.ts";
import type { RealMember } from "./postgres.ts";

export const pemOf = ({ dataDirectory }: RealMember): string => join(dirname(dataDirectory), "server.pem");

/** Writes a file that only the server's account can read. */
export function putFile(member: RealMember, path: string, text: string): void {
  const { uid, gid } = statSync(member.dataDirectory);
  writeFileSync(path, text, { mode: 0o600 });
  chownSync(path, uid, gid);
}

/** Call it before the server starts. */
export function giveCertificate(database: Database, member: RealMember): void {
  const pem = pemOf(member);
  putFile(member, pem, issueSelfSigned(SETUP_CERTIFICATE_NAME));
  const postgres = `ssl = on\nssl_cert_file = '${pem}'\nssl_key_file = '${pem}'\n`;
  const others = `ssl_cert = ${pem}\nssl_key = ${pem}\n`;
  appendFileSync(database.configFileOf(member), database.engine === "postgres" ? postgres : others);
}
