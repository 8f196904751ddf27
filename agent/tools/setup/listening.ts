/** What setup opens: where a server listens that has listened only on loopback, and who may replicate. Spec: FOUND-16 */
import { lookup } from "node:dns/promises";
import { networkInterfaces } from "node:os";
import { findNetwork, isLoopbackAddress } from "../../os/networks.ts";
import { buildRestartTask, getServerUnit, type Plan, systemctl } from "./changes.ts";
import type { Host } from "./host.ts";
import type { FoundServer, ListenLine } from "./server.ts";
import type { Task } from "./tasks.ts";

/**
 * Returns loopback and the member's address as a list. Returns null if the server cannot listen on that address: in a
 * container, behind NAT, or if the name leads to loopback here.
 */
export async function chooseListening(host: Host, address: string): Promise<string | null> {
  const found = await lookup(address).catch(() => null);
  const isOwn = Object.values(networkInterfaces()).some((all) => all?.some((each) => each.address === found?.address));
  return found && isOwn && !isLoopbackAddress(found.address) && !host.container ? `localhost,${address}` : null;
}

/** Plans to put the new address into setup's line, and the restart that this needs. Returns null if the line needs no change. */
export async function planNewListening(
  host: Host,
  { server, facts }: FoundServer,
  own: ListenLine | null,
  { old, address }: { old: string; address: string },
): Promise<Pick<Plan, "changes" | "tasks"> | null> {
  if (!own || old === address || (await chooseListening(host, address)) === null) return null;
  const line = own.line.replaceAll(/[^\s,=']+/g, (word) => (word === old ? address : word));
  if (line === own.line) return null;
  const [changes, unit] = [own.replace(line), getServerUnit(host, server)];
  if (facts.role === "down") return { changes, tasks: [] };
  if (unit === null) return { changes, tasks: [buildRestartTask(null)] };
  const apply = async (): Promise<void> => void (await systemctl(host, "restart", unit));
  return {
    changes: [...changes, { what: `restart ${unit}: a primary is switched first`, details: [], apply }],
    tasks: [],
  };
}

/** Clients may use any address by now, so the narrower line is only offered. */
export async function offerNarrowing(host: Host, own: ListenLine | null, address: string): Promise<Task[]> {
  const list = await chooseListening(host, address);
  const line =
    list &&
    own?.line.replace(/'\*'$/, `'${list}'`).replace(/ 0\.0\.0\.0$/, ` ${list.replace("localhost", "127.0.0.1")}`);
  if (!own || !line || line === own.line) return [];
  const why = `The server listens on every address of this host. If no client needs another than ${address}, change that line of ${own.path} as follows. When \`rex ls\` shows the pending restart, run \`rex restart --rolling --pending\``;
  return [{ why, lines: [line], isAdvice: true }];
}

/** Returns `--allow` as MariaDB and MySQL take it. A container's network is private, and its address changes with each start. */
export function chooseNetworks(host: Host, allow: readonly string[] | undefined, address: string): readonly string[] {
  if (allow === undefined) return host.container ? ["all"] : [];
  return allow.flatMap((network) => (network === "samenet" ? (findNetwork(address) ?? []) : network));
}

export const OFFER_MEMBERS_ONLY: Task = {
  why: "Hosts that are no members can replicate if they have the password of interrex. If none needs to, run",
  lines: ["rex agent setup --allow members --apply"],
  isAdvice: true,
};
