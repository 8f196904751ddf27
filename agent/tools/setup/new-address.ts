/** `rex agent setup --address NEW` on a host that had another address. Spec: HOSTS-4 */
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

/** A router has none but those on which it listens. */
function addressIn(tables: Tables): string | undefined {
  const listening = LISTENERS.flatMap((name) => tables[name]?.["host"] ?? []).map(String);
  const own = tables["server"]?.["host"] ?? listening.find((each) => !isWildcard(each) && !isInner(each));
  return own === undefined ? undefined : String(own);
}

/** Whatever had the host's address gets the new one. Other addresses, such as a virtual one or loopback, stay. */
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
  // An application of this host may depend on loopback.
  const isKept = (name: string): boolean => name === "connector" && isInner(old);
  return Object.fromEntries(Object.entries(tables).map(([name, table]) => [name, isKept(name) ? table : moved(table)]));
}

/** Only an IP address can be told. */
function isElsewhere(address: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  return isIP(address) !== 0 && !isInner(address) && !own.some((each) => each.address === address);
}

/** Behind NAT the others know a host by an address that it does not have. Its agent then listens on another. */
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

/** Clients and replicas would be sent to an address at which nothing answers. */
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

/** For a host whose address has changed under it. */
export function addressTasks(values: ConfigValues): Task[] {
  const address = values.tables["server"] && listensAt(values);
  if (address === undefined || !isElsewhere(address)) return [];
  const why = `This host no longer has the address ${address}, by which the others know it. Name its new one`;
  return [{ why, lines: ["rex agent setup --address ADDRESS --apply"] }];
}

/** Returns when the coordinator names the configured address, and the agent and a running server answer there. */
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
    // From behind NAT a host may not reach its own outer address.
    if (listensAt(values) !== address) return "";
    for (const each of found.facts.role === "down" ? [agent] : [agent, server])
      if (!(await answers(each))) return `nothing answers at ${hostAndPort(each.host, each.port)}`;
    return "";
  };
  const patience = { everyMs: ASK_EVERY_MS, deadline: new Deadline(host.patienceMs) };
  if (await until(patience, async () => (missing = await look()) === "")) return;
  throw new SetupError([`${missing}: \`rex agent --check\` and \`journalctl --unit interrex-agent\` say why`]);
}
