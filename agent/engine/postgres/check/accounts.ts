/** What the server's account may read, and the names of accounts. */
import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { commandOf, type Owner } from "../host/programs.ts";
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well, checkEnd } from "../../check-result.ts";
import type { PostgresOptions } from "../options.ts";
import type { ServerFacts } from "./facts.ts";
import { outputOf } from "../../../os/programs.ts";

const LOOK_MS = 2_000;

/** Those of `paths` that the server cannot read. This considers its groups and every directory on the way. */
export async function unreadable(owner: Owner, paths: readonly string[]): Promise<string[]> {
  const script = String.raw`for path do test -r "$path" || printf '%s\n' "$path"; done`;
  const command = commandOf(owner, "/bin/sh", ["-c", script, "sh", ...paths]);
  const stdout = await outputOf(command, { timeoutMs: LOOK_MS, cwd: "/" });
  return stdout.split("\n").filter((line) => line !== "");
}

/** Whether the server would find the program with which a command of its configuration begins. */
export async function findsProgram(owner: Owner, program: string): Promise<boolean> {
  const command = commandOf(owner, "/bin/sh", ["-c", 'command -v "$1" || true', "sh", program]);
  return (await outputOf(command, { timeoutMs: LOOK_MS, cwd: "/" })) !== "";
}

/** The name of an account, or the number itself where it has none. */
export async function accountName(uid: number): Promise<string> {
  try {
    return (await outputOf({ file: "id", args: ["-un", String(uid)] }, { timeoutMs: LOOK_MS })).trim();
  } catch {
    return String(uid);
  }
}

export async function tlsChecks({ settings }: ServerFacts, options: PostgresOptions): Promise<EngineCheck[]> {
  if (settings["ssl"] !== "on") return [];
  const pathOf = (name: string) => (settings[name] ? resolve(options.dataDirectory, settings[name]) : null);
  const [key, certificate] = [pathOf("ssl_key_file"), pathOf("ssl_cert_file")];
  const others = [pathOf("ssl_ca_file"), pathOf("ssl_crl_file")];
  const files = [key, certificate, ...others].filter((path) => path !== null);
  const [first] = await unreadable(options, files);
  const name = "TLS files";
  if (first !== undefined) {
    return [
      failing(
        name,
        `the server's account cannot read ${first}: the server would not start again`,
        `ls -l ${first}, then chown or chmod it; Debian's account is in the group ssl-cert for that`,
      ),
    ];
  }
  const mode = key && whyKeyRefused(key, options);
  if (mode) return [failing(name, `${mode}: the server would not start again`, `chmod 600 ${key}`)];
  return [well(name, "the server's account can read them"), ...(certificate ? [checkCertificate(certificate)] : [])];
}

/** The server refuses a key that others can read. Its group may read it if the file belongs to root. */
function whyKeyRefused(key: string, { runAs }: PostgresOptions): string | null {
  const { uid, mode } = statSync(key);
  const isRoots = uid === 0 && (runAs?.uid ?? process.getuid?.()) !== 0;
  return (mode & (isRoots ? 0o037 : 0o077)) === 0 ? null : `${key} has mode ${(mode & 0o777).toString(8)}`;
}

function checkCertificate(path: string): EngineCheck {
  const name = "server certificate";
  try {
    const { validTo } = new X509Certificate(readFileSync(path));
    return checkEnd(name, validTo, {
      consequence: "clients and replicas that verify it cannot connect after that",
      remedy: `renew ${path}; SELECT pg_reload_conf();`,
    });
  } catch (error) {
    const found = `${path} is not understood (${(error as Error).message})`;
    return warning(name, found, `openssl x509 -noout -dates -in ${path}`);
  }
}
