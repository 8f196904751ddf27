/** Distinguishes a host that has rebooted from a clone of that host. Spec: ID-16 */
import { createHash } from "node:crypto";
import { existsSync, realpathSync, statSync } from "node:fs";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { readMacAddresses } from "#shared/net/hardware.ts";

/**
 * Returns a digest of this machine and the state directory, or undefined if a clone could have the same digest. An
 * application container has no digest. If it restarts within one boot, its location is the same and its release counts.
 * After a reboot of its machine it may be a copy. Spec: ID-16
 */
export function readMachine(stateDirectory: string): string | undefined {
  const cards = readMacAddresses().filter(isUnique);
  // A system container has only virtual network cards. Docker's MAC addresses do not count, because it derives them
  // from the IP address in the same way on every machine.
  const isSystemContainer = cards.length === 0 && existsSync("/run/systemd/system");
  const addresses = isSystemContainer ? readMacAddresses({ withVirtual: true }).filter(isUnique) : cards;
  if (addresses.length === 0) return undefined;
  const ids = ["/etc/machine-id", "/sys/class/dmi/id/product_uuid"].map((path) => readOrEmpty(path).trim());
  const directory = [realpathSync(stateDirectory), statSync(stateDirectory, { bigint: true }).ino];
  return createHash("sha256")
    .update([...ids, ...addresses, ...directory].join("\n"))
    .digest("hex")
    .slice(0, 32);
}

function isUnique(address: string): boolean {
  return /[^0:]/.test(address) && !address.startsWith("02:42:");
}
