/** The hardware addresses of this host. A cloned machine has the files of its original, and needs other addresses to run beside it. */
import { existsSync, readdirSync } from "node:fs";
import { readOrEmpty } from "../io/read-file.ts";

const INTERFACES = "/sys/class/net";

/** Bridges and tunnels come and go, and have no device. A bond changes the addresses of its members. */
export function hardwareAddresses({ withVirtual = false } = {}): string[] {
  const names = existsSync(INTERFACES) ? readdirSync(INTERFACES) : [];
  return names
    .map((name) => `${INTERFACES}/${name}`)
    .filter((path) => withVirtual || existsSync(`${path}/device`))
    .map((path) => readOrEmpty(`${path}/bonding_slave/perm_hwaddr`).trim() || readOrEmpty(`${path}/address`).trim())
    .toSorted();
}
