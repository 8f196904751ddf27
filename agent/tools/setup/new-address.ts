/** `rex agent setup --address NEW`: changes the address of a host that is already set up. Spec: HOSTS-4 */
import { once } from "node:events";
import { connect, isIP } from "node:net";
import { networkInterfaces } from "node:os";
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { checkCoordinatorAccess } from "../check/coordinator.ts";
import { readConfig } from "../../config/config.ts";
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import type { ConfigValues, ConfigTable } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";
import type { FoundServer } from "./server.ts";
import { SetupError } from "../../os/file-changes.ts";
import { isLoopbackAddress } from "../../os/networks.ts";
import type { Task } from "./tasks.ts";

type Tables = ConfigValues["tables"];

const CONNECT_TIMEOUT_MS = 2_000;
const POLL_INTERVAL_MS = 250;
const LISTENERS = ["monitoring", "connector", "peer"];

function isWildcard(address: string): boolean {
  return ["0.0.0.0", "::", "*"].includes(address);
}

/** Returns the host's configured address. A router has no `server.host`, so one of its listen addresses is used. */
function getConfiguredAddress(tables: Tables): string | undefined {
  const listening = LISTENERS.flatMap((name) => tables[name]?.["host"] ?? []).map(String);
  const own = tables["server"]?.["host"] ?? listening.find((each) => !isWildcard(each) && !isLoopbackAddress(each));
  return own === undefined ? undefined : String(own);
}

/**
 * Replaces the host's old address with the new one wherever it occurs. Other addresses, such as a virtual one or
 * loopback, stay.
 */
export function replaceAddress(tables: Tables, address: string | undefined): Tables {
  const old = getConfiguredAddress(tables);
  if (address === undefined || old === undefined || old === address) return tables;
  const moved = (table: ConfigTable): ConfigTable => {
    const names = table["tls_names"] === undefined ? null : String(table["tls_names"]);
    return {
      ...table,
      ...(table["host"] === old && { host: address }),
      ...(names !== null && { tls_names: names.replaceAll(/[^\s,]+/g, (name) => (name === old ? address : name)) }),
    };
  };
  // A connector on loopback stays there, because a local application may depend on it.
  const isKept = (name: string): boolean => name === "connector" && isLoopbackAddress(old);
  return Object.fromEntries(Object.entries(tables).map(([name, table]) => [name, isKept(name) ? table : moved(table)]));
}

/**
 * Whether this host certainly does not have the address. That can be determined only for an IP address, not for a name.
 */
function isForeignAddress(address: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  return isIP(address) !== 0 && !isLoopbackAddress(address) && !own.some((each) => each.address === address);
}

/**
 * Returns the address on which the agent listens. Behind NAT it differs from the address by which the other hosts know
 * this one.
 */
function getListenAddress({ tables }: ConfigValues): string | undefined {
  const peer = tables["peer"]?.["host"];
  return peer === undefined ? getConfiguredAddress(tables) : isWildcard(String(peer)) ? undefined : String(peer);
}

export async function acceptsConnections(endpoint: Endpoint): Promise<boolean> {
  const socket = connect({ ...endpoint, signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
  return once(socket, "connect")
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.on("error", () => {}).destroy());
}

/** Throws if nothing would listen at the new address, to which clients and replicas would be sent. */
export function assertReachable(
  configured: ConfigValues | null,
  values: ConfigValues,
  found: FoundServer | null,
): void {
  const [old, address] = [configured && getConfiguredAddress(configured.tables), getConfiguredAddress(values.tables)];
  if (!old || address === undefined || old === address) return;
  if (getListenAddress(values) === address && isForeignAddress(address)) {
    throw new SetupError([
      `--address ${address}: this host does not have that address. Nothing was changed.`,
      "Give it to the host first, beside the old one if you can. Behind NAT, set host in [peer] of agent.toml to an address that it has.",
    ]);
  }
  const listening: string[] = found?.facts.listenAddresses.match(/[^\s,]+/g) ?? [];
  if (!found || isLoopbackAddress(address) || !listening.includes(old) || listening.includes(address)) return;
  if (listening.some(isWildcard)) return;
  const [name, all] = found.server.engine === "postgres" ? ["listen_addresses", "'*'"] : ["bind-address", "0.0.0.0"];
  throw new SetupError([
    `the server listens on ${listening.join(", ")}, and not on ${address}. Nothing was changed.`,
    `Write ${name} = ${all} into its configuration, and restart its service: on the primary this causes a switch first. Then run this command again.`,
  ]);
}

/** Asks for the new address if the host no longer has the configured one. */
export function addressTasks(values: ConfigValues): Task[] {
  const address = values.tables["server"] && getListenAddress(values);
  if (address === undefined || !isForeignAddress(address)) return [];
  const why = `This host no longer has the address ${address}, by which the others know it. Name its new one`;
  return [{ why, lines: ["rex agent setup --address ADDRESS --apply"] }];
}

/**
 * Waits until the coordinator knows the configured address, and the agent and a running server accept connections
 * there.
 */
export async function waitUntilAddressKnown(
  host: Host,
  values: ConfigValues,
  found: FoundServer | null,
): Promise<void> {
  if (!found || !host.hasSystemd || host.startTimeoutMs === 0) return;
  const config = readConfig(agentFile(host));
  const address = getConfiguredAddress(values.tables);
  let problem = "";
  const findProblem = async (): Promise<string> => {
    const { view } = await checkCoordinatorAccess(config);
    const { server, agent } = view?.members.find(({ member }) => member === config.host) ?? {};
    if (!view) return "the coordinator does not answer";
    if (!server || !agent || server.host !== address) return `the coordinator does not know the address ${address} yet`;
    // Skip the connection test if the agent listens on another address. The host may be behind NAT, and unable to reach
    // its own public address.
    if (getListenAddress(values) !== address) return "";
    for (const each of found.facts.role === "down" ? [agent] : [agent, server])
      if (!(await acceptsConnections(each))) return `nothing answers at ${hostAndPort(each.host, each.port)}`;
    return "";
  };
  const pollOptions = { everyMs: POLL_INTERVAL_MS, deadline: new Deadline(host.startTimeoutMs) };
  if (await until(pollOptions, async () => (problem = await findProblem()) === "")) return;
  throw new SetupError([`${problem}: \`rex agent --check\` and \`journalctl --unit interrex-agent\` say why`]);
}
