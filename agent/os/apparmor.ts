/** Detects whether AppArmor restricts where a MySQL or MariaDB server can read and write. */
import { readFileSync } from "node:fs";
import { serverProcesses } from "./processes.ts";

/**
 * Returns the running server's profile, or all profiles if it is not running, as the kernel prints them. Empty if
 * unknown.
 */
export function readAppArmorProfiles(dataDirectory: string): string {
  try {
    const [pid] = serverProcesses(dataDirectory);
    return readFileSync(
      pid === undefined ? "/sys/kernel/security/apparmor/profiles" : `/proc/${pid}/attr/current`,
      "utf8",
    );
  } catch {
    return "";
  }
}

export function confinesMysql(confinement: string): boolean {
  return /(?:mysqld|mariadbd).* \(enforce\)/.test(confinement);
}
