/** Turns TLS on in a PostgreSQL that has none. A reload is enough for that. Spec: TLS-8 */
import { resolve } from "node:path";
import { readServedChain } from "../../../engine/postgres/probe/server-certificate.ts";
import { Deadline } from "../../../os/deadline.ts";
import { deleteBlock, getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import { type Change, hostPath, readIfExistsForSetup } from "../../../os/file-changes.ts";
import { until } from "../../../os/wait.ts";
import { CERTIFICATE_TITLE, makeCertificate } from "../certificate.ts";
import type { Host } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { findConfigFiles, withReload } from "./arrange.ts";
import { CERTIFICATE_FILE } from "../../../engine/server-key.ts";

const RELOAD_TIMEOUT_MS = 10_000;

export async function planCertificate(host: Host, found: FoundServer): Promise<Change[]> {
  const { server, facts } = found;
  const files = findConfigFiles(host, found);
  if (files === null) return [];
  // The file stays with the configuration that names it: a rebuild, a backup and an upgrade copy both or neither.
  const name = facts.configFile === null ? CERTIFICATE_FILE : hostPath(host, `/etc/ssl/${CERTIFICATE_FILE}`);
  const make = makeCertificate(resolve(hostPath(host, server.dataDirectory), name), facts.account);
  const lines = ["ssl = on", `ssl_cert_file = '${name}'`, `ssl_key_file = '${name}'`];
  const written = getBlockLines(readIfExistsForSetup(files.settings) ?? "", CERTIFICATE_TITLE);
  if (written.length > 0) return written.includes(lines[1] ?? "") ? withReload(found, make) : [];
  // Only a running server can show that it accepts the settings, without which its next start would fail.
  const readChain = () =>
    readServedChain({ listen_addresses: facts.listenAddresses, port: facts.port }).catch(() => null);
  if (files.hasTls || facts.role === "down" || (await readChain())?.length !== 0) return [];
  const confirm = async (): Promise<void> => {
    const limits = { everyMs: 50, deadline: new Deadline(RELOAD_TIMEOUT_MS) };
    if (await until(limits, async () => !!(await readChain())?.length)) return;
    for (const undo of withReload(found, deleteBlock(files.settings, CERTIFICATE_TITLE))) await undo.apply();
    host.writeError(
      "PostgreSQL has not turned TLS on, so those lines were taken out again, and it replicates in clear. Its log says why, unless ALTER SYSTEM or its command line sets ssl = off.\n",
    );
  };
  return [
    ...make,
    ...withReload(found, putBlock(files.settings, { title: CERTIFICATE_TITLE, lines, place: "last" })),
    { what: "check that the server now offers TLS: no session is interrupted", details: [], apply: confirm },
  ];
}
