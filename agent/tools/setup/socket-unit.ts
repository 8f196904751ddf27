/** Writes or deletes the unit that keeps the connector's ports open while no connector runs. */
import { isIPv6 } from "node:net";
import { join } from "node:path";
import { systemctl, queryUnitState } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import type { Host } from "./host.ts";
import { SOCKET_UNIT, socketUnit } from "./units.ts";
import { type Change, deleteFile, writeFile } from "../../os/file-changes.ts";

/** Returns the connector's addresses in systemd's syntax. The list is empty without `socket_activation`. */
export function socketAddresses({ tables }: ConfigValues): string[] {
  const { socket_activation, host = "127.0.0.1", port, read_only_port } = tables["connector"] ?? {};
  if (socket_activation !== true) return [];
  return [port, read_only_port].filter(Boolean).map((each) => `${isIPv6(String(host)) ? `[${host}]` : host}:${each}`);
}

/**
 * Plans to write the socket unit, or to delete it if `addresses` is empty. An active unit is stopped first. That does
 * not affect the running connector, which keeps its ports. The unit is started again with the agent's next start.
 */
export async function socketChanges(host: Host, addresses: string[]): Promise<Change[]> {
  const path = join(host.units, SOCKET_UNIT);
  const files =
    addresses.length === 0
      ? deleteFile(path)
      : writeFile({ path, content: socketUnit(addresses), mode: 0o644 }, `write ${path}`);
  if (files.length === 0 || !host.hasSystemd || (await queryUnitState(host, "is-active", SOCKET_UNIT)) !== "active")
    return files;
  const apply = async (): Promise<void> => void (await systemctl(host, "stop", SOCKET_UNIT));
  return [{ what: `stop ${SOCKET_UNIT}`, details: [], apply }, ...files];
}
