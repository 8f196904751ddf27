/**
 * Checks that the server's operating system account can read its files, such as the TLS files, and find its programs.
 */
import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { buildServerCommand, type ProgramOwner } from "../host/programs.ts";
import {
  failing,
  checkCertificateExpiry,
  getErrorMessage,
  type Requirement,
  warning,
  passing,
} from "../../requirements.ts";
import type { CheckedServer } from "./facts.ts";
import { RELOAD_SQL } from "./remedies.ts";
import { runForOutput } from "../../../os/programs.ts";

const COMMAND_TIMEOUT_MS = 2_000;

/**
 * Returns the `paths` that the server cannot read. The test runs as the server's account, so its groups and the
 * permissions of all parent directories count.
 */
export async function findUnreadablePaths(owner: ProgramOwner, paths: readonly string[]): Promise<string[]> {
  const script = String.raw`for path do test -r "$path" || printf '%s\n' "$path"; done`;
  const command = buildServerCommand(owner, "/bin/sh", ["-c", script, "sh", ...paths]);
  const stdout = await runForOutput(command, { timeoutMs: COMMAND_TIMEOUT_MS, cwd: "/" });
  return stdout.split("\n").filter((line) => line !== "");
}

/** Whether the server's account finds `program`, the first word of a setting such as `archive_command`. */
export async function canFindProgram(owner: ProgramOwner, program: string): Promise<boolean> {
  const command = buildServerCommand(owner, "/bin/sh", ["-c", 'command -v "$1" || true', "sh", program]);
  return (await runForOutput(command, { timeoutMs: COMMAND_TIMEOUT_MS, cwd: "/" })) !== "";
}

/** Returns the path in the setting `name` as a list of one, or an empty list if the setting is empty or TLS is off. */
function tlsFile({ settings, options }: CheckedServer, name: string): string[] {
  return settings["ssl"] === "on" && settings[name] ? [resolve(options.dataDirectory, settings[name])] : [];
}

export const TLS_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "tls-files",
    line: "TLS files",
    must: "the server can read its TLS files, and nobody else its key",
    async evaluate(server) {
      const files = ["key", "cert", "ca", "crl"].flatMap((kind) => tlsFile(server, `ssl_${kind}_file`));
      if (files.length === 0) return [];
      const [first] = await findUnreadablePaths(server.options, files);
      if (first !== undefined) {
        const remedy = `ls -l ${first}, then chown or chmod it; Debian's account is in the group ssl-cert for that`;
        return failing(`the server's account cannot read ${first}: the server would not start again`, remedy);
      }
      for (const key of tlsFile(server, "ssl_key_file")) {
        const { uid, mode } = statSync(key);
        // PostgreSQL allows the key to be group-readable only if root owns it.
        const isOwnedByRoot = uid === 0 && (server.options.runAs?.uid ?? process.getuid?.()) !== 0;
        const found = `${key} has mode ${(mode & 0o777).toString(8)}: the server would not start again`;
        if ((mode & (isOwnedByRoot ? 0o037 : 0o077)) !== 0) return failing(found, `chmod 600 ${key}`);
      }
      return passing("the server's account can read them");
    },
  },
  {
    code: "certificate-ends",
    line: "server certificate",
    must: "the server's certificate is valid for 30 more days",
    evaluate: (server) =>
      tlsFile(server, "ssl_cert_file").map((path) => {
        try {
          const harm = "clients and replicas that verify it cannot connect after that";
          return checkCertificateExpiry(
            new X509Certificate(readFileSync(path)).validTo,
            harm,
            `renew ${path}; ${RELOAD_SQL}`,
          );
        } catch (error) {
          return warning(
            `${path} is not understood (${getErrorMessage(error)})`,
            `openssl x509 -noout -dates -in ${path}`,
          );
        }
      }),
  },
];
