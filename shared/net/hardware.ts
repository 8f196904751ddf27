/** The hardware addresses of this host. A cloned machine has the files of its original, and needs other addresses to run beside it. */
import { existsSync, readdirSync, readFileSync } from "node:fs";

const INTERFACES = "/sys/class/net";

/** Bridges and tunnels come and go, and have no device. A bond changes the addresses of its members. */
export function hardwareAddresses({ withVirtual = false } = {}): string[] {
  const names = existsSync(INTERFACES) ? readdirSync(INTERFACES) : [];
  return names
    .map((name) => `${INTERFACES}/${name}`)
    .filter((path) => withVirtual || existsSync(`${path}/device`))
    .map((path) => textOf(`${path}/bonding_slave/perm_hwaddr`) || textOf(`${path}/address`))
    .toSorted();
}

/** Empty if the file cannot be read. */
export function textOf(path: string): string {
  try {
    return readFileSync(path, "utf8").trim();
  } catch {
    return "";
  }
}
