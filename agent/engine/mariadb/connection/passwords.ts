/**
 * How accounts log in: an option file like those of MariaDB's own clients, with a group for each account.
 *
 *     [replicator]
 *     password = secret
 *     ssl-ca = /etc/mysql/tls/ca.pem
 */
import { readFileSync } from "node:fs";
import { readGroup, unquoted } from "./option-file.ts";

/** Empty where there is none. */
export function passwordOf(file: string | null, account: string): string {
  return optionsOf(file, account).get("password") ?? "";
}

/**
 * The options of an account, by their names with dashes; one without a value counts as 1. Reads the file anew at each
 * call, so that a changed password needs no restart.
 */
export function optionsOf(file: string | null, account: string): Map<string, string> {
  const options = file === null ? [] : readGroup(file, account);
  return new Map(options.map(([name, value]) => [name.replaceAll("_", "-").replace(/^loose-/, ""), value ?? "1"]));
}

/**
 * The password as version 0.2 read it, without comments and escapes. Files that were written for it, such as one with
 * `password = se#cret`, must go on working: this is tried when the server refuses `passwordOf`.
 */
export function literalPasswordOf(file: string | null, account: string): string {
  let [group, password] = ["", ""];
  for (const line of file === null ? [] : readFileSync(file, "utf8").split("\n")) {
    group = /^\[(.+)\]$/.exec(line.trim())?.[1] ?? group;
    const value = /^password\s*=\s*(.*)$/.exec(line.trim())?.[1];
    if (value !== undefined && group === account) password = unquoted(value);
  }
  return password;
}
