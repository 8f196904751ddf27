/** `rex agent setup --address NEW`: changes the address of a host that is already set up. Spec: HOSTS-4 */
import { once } from "node:events";
import { connect, isIP } from "node:net";
import { networkInterfaces } from "node:os";
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { askCoordinator } from "../check/coordinator.ts";
import { readConfig } from "../../config/config.ts";
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import type { ConfigValues, Table } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";
import type { FoundServer } from "./server.ts";
import { SetupError } from "../../os/file-changes.ts";
import { isInner } from "../../os/networks.ts";
import type { Task } from "./tasks.ts";

type Tables = ConfigValues["tables"];

const ANSWER_MS = 2_000;
const ASK_EVERY_MS = 250;
const LISTENERS = ["monitoring", "connector", "peer"];

function isWildcard(address: string): boolean {
  return ["0.0.0.0", "::", "*"].includes(address);
}

/** Returns the host's configured address. A router has no `server.host`, so one of its listen addresses is used. */
function addressIn(tables: Tables): string | undefined {
  const listening = LISTENERS.flatMap((name) => tables[name]?.["host"] ?? []).map(String);
  const own = tables["server"]?.["host"] ?? listening.find((each) => !isWildcard(each) && !isInner(each));
  return own === undefined ? undefined : String(own);
}

/**
 * Replaces the host's old address with the new one wherever it occurs. Other addresses, such as a virtual one or
 * loopback, stay.
 */
export function movedTo(tables: Tables, address: string | undefined): Tables {
  const old = addressIn(tables);
  if (address === undefined || old === undefined || old === address) return tables;
  const moved = (table: Table): Table => {
    const names = table["tls_names"] === undefined ? null : String(table["tls_names"]);
    return {
      ...table,
      ...(table["host"] === old && { host: address }),
      ...(names !== null && { tls_names: names.replaceAll(/[^\s,]+/g, (name) => (name === old ? address : name)) }),
    };
  };
  // A connector on loopback stays there, because a local application may depend on it.
  const isKept = (name: string): boolean => name === "connector" && isInner(old);
  return Object.fromEntries(Object.entries(tables).map(([name, table]) => [name, isKept(name) ? table : moved(table)]));
}

/**
 * Whether this host certainly does not have the address. That can be determined only for an IP address, not for a name.
 */
function isElsewhere(address: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  return isIP(address) !== 0 && !isInner(address) && !own.some((each) => each.address === address);
}

/**
 * Returns the address on which the agent listens. Behind NAT it differs from the address by which the other hosts know
 * this one.
 */
function listensAt({ tables }: ConfigValues): string | undefined {
  const peer = tables["peer"]?.["host"];
  return peer === undefined ? addressIn(tables) : isWildcard(String(peer)) ? undefined : String(peer);
}

export async function answers(endpoint: Endpoint): Promise<boolean> {
  const socket = connect({ ...endpoint, signal: AbortSignal.timeout(ANSWER_MS) });
  return once(socket, "connect")
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.on("error", () => {}).destroy());
}

/** Throws if nothing would listen at the new address, to which clients and replicas would be sent. */
export function mustBeReachable(
  configured: ConfigValues | null,
  values: ConfigValues,
  found: FoundServer | null,
): void {
  const [old, address] = [configured && addressIn(configured.tables), addressIn(values.tables)];
  if (!old || address === undefined || old === address) return;
  if (listensAt(values) === address && isElsewhere(address)) {
    throw new SetupError([
      `--address ${address}: this host does not have that address. Nothing was changed.`,
      "Give it to the host first, beside the old one if you can. Behind NAT, set host in [peer] of agent.toml to an address that it has.",
    ]);
  }
  const listening: string[] = found?.facts.listenAddresses.match(/[^\s,]+/g) ?? [];
  if (!found || isInner(address) || !listening.includes(old) || listening.includes(address)) return;
  if (listening.some(isWildcard)) return;
  const [name, all] = found.server.engine === "postgres" ? ["listen_addresses", "'*'"] : ["bind-address", "0.0.0.0"];
  throw new SetupError([
    `the server listens on ${listening.join(", ")}, and not on ${address}. Nothing was changed.`,
    `Write ${name} = ${all} into its configuration, and restart its service: on the primary this causes a switch first. Then run this command again.`,
  ]);
}

/** Asks for the new address if the host no longer has the configured one. */
export function addressTasks(values: ConfigValues): Task[] {
  const address = values.tables["server"] && listensAt(values);
  if (address === undefined || !isElsewhere(address)) return [];
  const why = `This host no longer has the address ${address}, by which the others know it. Name its new one`;
  return [{ why, lines: ["rex agent setup --address ADDRESS --apply"] }];
}

/**
 * Waits until the coordinator knows the configured address, and the agent and a running server accept connections
 * there.
 */
export async function untilAddressKnown(host: Host, values: ConfigValues, found: FoundServer | null): Promise<void> {
  if (!found || !host.hasSystemd || host.patienceMs === 0) return;
  const config = readConfig(agentFile(host));
  const address = addressIn(values.tables);
  let missing = "";
  const look = async (): Promise<string> => {
    const { view } = await askCoordinator(config);
    const { server, agent } = view?.members.find(({ member }) => member === config.host) ?? {};
    if (!view) return "the coordinator does not answer";
    if (!server || !agent || server.host !== address) return `the coordinator does not know the address ${address} yet`;
    // Behind NAT a host may be unable to reach its own public address.
    if (listensAt(values) !== address) return "";
    for (const each of found.facts.role === "down" ? [agent] : [agent, server])
      if (!(await answers(each))) return `nothing answers at ${hostAndPort(each.host, each.port)}`;
    return "";
  };
  const patience = { everyMs: ASK_EVERY_MS, deadline: new Deadline(host.patienceMs) };
  if (await until(patience, async () => (missing = await look()) === "")) return;
  throw new SetupError([`${missing}: \`rex agent --check\` and \`journalctl --unit interrex-agent\` say why`]);
}
