/** Checks whom `pg_hba.conf` admits over a Unix socket, which the lease firewall does not filter. */
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { operatorSetting } from "./operator-arguments.ts";

/** Whether only `administrator` can log in over a Unix socket. Returns false if the file cannot be read. */
export function socketAdmitsOnly(server: Parameters<typeof operatorSetting>[0], administrator: string): boolean {
  try {
    const file = resolve(server.dataDirectory, operatorSetting(server, "hba_file") ?? "pg_hba.conf");
    return rulesAdmitOnly(readFileSync(file, "utf8"), administrator);
  } catch {
    return false;
  }
}

/**
 * Whether the rules admit nobody else over a socket, except for replication. Anything that this cannot parse, such as
 * an include, counts as admitting others.
 */
export function rulesAdmitOnly(rules: string, administrator: string): boolean {
  for (const line of rules.split(/\r?\n/)) {
    if (line.endsWith("\\") || /^[^#]*"[^"]*#/.test(line)) return false;
    const [type = "", database, user, method] = line.replace(/#.*/, "").trim().split(/\s+/);
    if (type === "" || type.startsWith("host")) continue;
    if (type !== "local") return false;
    if (method === "reject" && database === "all" && user === "all") return true;
    if (method !== "reject" && database !== "replication" && user !== administrator) return false;
  }
  return true;
}
