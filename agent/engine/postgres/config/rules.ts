/** Validates the text of the lines that `rex config` is about to write into `pg_hba.conf`. Spec: APPLY-2 */
import { readFileSync } from "node:fs";
import { withBlock, withoutBlock } from "../../../os/file-blocks.ts";
import { BLOCK_TITLE, type ConfigTask, listHbaRules } from "../../config/configurer.ts";
import { assertConsent } from "../../config/refusals.ts";
import { Refusal } from "../../refusal.ts";
import { rulesAdmitOnly } from "../files/socket-rules.ts";

const TYPES = /^(?:local|host(?:(?:no)?(?:ssl|gssenc))?)$/;
/**
 * With these authentication methods, the server's own data or the host's files decide who may log in. With any other
 * method, such as `trust` or `ldap`, whoever writes the line could let themselves in.
 */
const SAFE_METHODS = new Set(["scram-sha-256", "md5", "password", "reject", "peer", "cert", "gss"]);
/** A field without quotes, commas or backslashes, which could hide part of it. */
const PLAIN = /^[\w.:/-]+$/;

/** Splits a line as the server does: a list continues after a comma, even across spaces. */
function splitFields(line: string): string[] {
  const code = /^(?:[^#"]|"[^"]*")*/.exec(line)?.[0] ?? "";
  return code.match(/(?:"[^"]*"|,[ \t,]*|[^ \t",])+/g) ?? [];
}

/**
 * Checks each new rule. Throws the Refusal `refused` if it is malformed, or `not-allowed` if it uses an unsafe method
 * that is not in `allowed`. A line that is already in the file is not checked again.
 */
export function assertRulesAllowed(
  { content, previous }: Omit<ConfigTask, "signal" | "names">,
  allowed: readonly string[],
): void {
  for (const [index, line] of content.hba.entries()) {
    if (listHbaRules({ ...content, hba: [line] }).length === 0 || previous.hba.includes(line)) continue;
    const where = `line ${index + 1} of the rules`;
    const refuse = (reason: string) => new Refusal("refused", `${where} ${reason}`);
    if (line.includes("# Interrex:"))
      throw refuse("has a comment that would pass for a marker of the agent's: remove it");
    if (/\\\s*$/.test(line)) throw refuse("ends with a backslash: write each rule on one line");
    if (!/^(?:[^#"]|"[^"]*")*(?:#|$)/.test(line)) throw refuse("has a quote that is not closed");
    const fields = splitFields(line);
    const [type = "", , , address = ""] = fields;
    if (type.startsWith("include") || fields.some((field) => /(?:^|,)[ \t]*@/.test(field)))
      throw refuse("reads another file of the host: write its content into the rules");
    // An IP address without a prefix length is followed by its netmask.
    const hasMask = /^[\d.]+$|^[\da-f]*:[\da-f:.]*$/i.test(address);
    const method = fields[type === "local" ? 3 : hasMask ? 5 : 4] ?? "";
    if (!TYPES.test(type) || !PLAIN.test(method) || (type !== "local" && !PLAIN.test(address)))
      throw refuse(
        "is no rule: write TYPE DATABASE USER ADDRESS METHOD, such as `host app app 10.0.0.0/8 scram-sha-256`",
      );
    if (SAFE_METHODS.has(method)) continue;
    if (!/^(?:trust|ident|ldap|radius|pam|oauth|bsd|sspi)$/.test(method))
      throw refuse(`has no such method as ${method}`);
    assertConsent(
      `${where} has the method ${method}, by which its author could log in as a superuser`,
      `hba:${method}`,
      allowed,
    );
  }
}

/** Returns the file's text with these rules in its managed block, in Latin-1. */
export function withRules(path: string, rules: readonly string[]): string {
  const text = readFileSync(path, "latin1");
  const lines = rules.map((line) => Buffer.from(line).toString("latin1"));
  return lines.length === 0
    ? withoutBlock(text, BLOCK_TITLE)
    : withBlock(text, { title: BLOCK_TITLE, lines, place: "next" });
}

/**
 * Refuses new rules that would open the Unix socket to users other than the administrator, because the lease firewall
 * cannot close that socket. Spec: KERNEL-5
 */
export function assertSocketStaysClosed(
  path: string,
  task: Omit<ConfigTask, "signal" | "names">,
  administrator: string,
): void {
  const isClosed = (rules: string[]) => rulesAdmitOnly(withRules(path, rules), administrator);
  if (!isClosed([]) || isClosed(listHbaRules(task.content)) || !isClosed(listHbaRules(task.previous))) return;
  throw new Refusal(
    "refused",
    `a \`local\` rule would let others than ${administrator} use the Unix socket, which the lease firewall cannot close: let them connect by TCP`,
  );
}
