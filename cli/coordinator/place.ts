/** Where a self-hosted coordinator runs. A copy of its folder must have another place, and a reboot must not change it. */
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from "node:fs";
import { hostname } from "node:os";

const INTERFACES = "/sys/class/net";

/**
 * A digest of the machine and of the folder with the objects. A cloned machine has the identity and the files of its
 * original, and needs other hardware addresses to run beside it. Spec: ONE-1
 */
export function placeOf(objects: string): string {
  const folder = [realpathSync(objects), String(statSync(objects, { bigint: true }).ino)];
  const parts = [textOf("/etc/machine-id") || hostname(), ...folder, ...hardwareAddresses()];
  return createHash("sha256").update(parts.join("\n")).digest("hex").slice(0, 32);
}

/** Bridges and tunnels come and go, and have no device. A bond changes the addresses of its members. */
function hardwareAddresses(): string[] {
  const names = existsSync(INTERFACES) ? readdirSync(INTERFACES) : [];
  return names
    .map((name) => `${INTERFACES}/${name}`)
    .filter((path) => existsSync(`${path}/device`))
    .map((path) => textOf(`${path}/bonding_slave/perm_hwaddr`) || textOf(`${path}/address`))
    .toSorted();
}

/** Empty if the file cannot be read. */
function textOf(path: string): string {
  try {
    return readFileSync(path, "utf8").trim();
  } catch {
    return "";
  }
}
