/**
 * Reads this host's MAC addresses. They distinguish a cloned machine, which has the same files as its original, but
 * needs different addresses to run at the same time.
 */
import { existsSync, readdirSync } from "node:fs";
import { readOrEmpty } from "../io/read-file.ts";

const INTERFACES = "/sys/class/net";

/**
 * By default this skips interfaces without a device, such as bridges and tunnels, because they come and go. For a
 * member of a bond it reads the permanent address, because bonding changes the current one.
 */
export function readMacAddresses({ withVirtual = false } = {}): string[] {
  const names = existsSync(INTERFACES) ? readdirSync(INTERFACES) : [];
  return names
    .map((name) => `${INTERFACES}/${name}`)
    .filter((path) => withVirtual || existsSync(`${path}/device`))
    .map((path) => readOrEmpty(`${path}/bonding_slave/perm_hwaddr`).trim() || readOrEmpty(`${path}/address`).trim())
    .toSorted();
}
