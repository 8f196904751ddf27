/** Gives a certificate to a MariaDB or MySQL that makes none itself. It needs a restart for that. Spec: TLS-8 */
import { dirname, join } from "node:path";
import { ManagedOptionFile } from "../../../engine/binlog/config/own-options.ts";
import { hasTls } from "../../../engine/binlog/connection/own-key.ts";
import { verifiesByPassword } from "../../../engine/binlog/connection/tls.ts";
import type { Change } from "../../../os/file-changes.ts";
import { CERTIFICATE_TITLE, makeCertificate } from "../certificate.ts";
import type { Host } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { queryAsAdmin } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { readInstalledVersion, readServerOptions } from "./find.ts";
import { CERTIFICATE_FILE } from "../../../engine/server-key.ts";

/** The name sorts early, so that a certificate in one of the operator's files wins. */
const OPTION_FILE = { file: "10-interrex-tls.cnf", title: CERTIFICATE_TITLE };
const OPERATOR_OPTIONS = ["ssl-cert", "ssl-key", "ssl-ca", "skip-ssl", "disable-ssl"];

export async function planCertificate(dialect: SetupDialect, host: Host, found: FoundServer): Promise<Change[]> {
  const { server, facts } = found;
  const file = new ManagedOptionFile(host, facts.configFile, OPTION_FILE);
  const path = join(dirname(file.path), CERTIFICATE_FILE);
  const details = [`ssl_cert = ${path}`, `ssl_key = ${path}`];
  if (file.settings.length > 0)
    return file.settings.includes(details[0] ?? "") ? makeCertificate(path, facts.account) : [];
  const options = await readServerOptions(dialect, host, server);
  const isOff = /^(?:0|off|false)$/i.test(options.get("ssl") ?? "");
  if (isOff || OPERATOR_OPTIONS.some((name) => options.has(name)) || (await makesItsOwn(dialect, host, found)))
    return [];
  const lines = [`# ${CERTIFICATE_TITLE}.`, `[${dialect.program}]`, ...details];
  return [...makeCertificate(path, facts.account), ...file.put(lines, { what: `write ${file.path}`, details })];
}

/** By default MySQL does, and MariaDB from 11.4 on. */
async function makesItsOwn(dialect: SetupDialect, host: Host, { server, facts }: FoundServer): Promise<boolean> {
  if (facts.role !== "down" && facts.queryError === null) return hasTls((sql) => queryAsAdmin(facts, sql));
  return dialect.engine === "mysql" || verifiesByPassword(await readInstalledVersion(dialect, host, server));
}
