/** Whether AppArmor restricts where a MySQL server reads and writes. */
import { readFileSync } from "node:fs";
import { serverProcesses } from "./processes.ts";

/** The profile of the running server, or without one all profiles, as the kernel names them; empty if that is not known. */
export function confinementOf(dataDirectory: string): string {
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
  return /mysqld.* \(enforce\)/.test(confinement);
}
