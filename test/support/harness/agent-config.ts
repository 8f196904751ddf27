/** Describes a host of a real cluster, and writes the text of its agent's configuration file. */
import { type Database, POSTGRES } from "./database.ts";
import type { Account, RealMember } from "./postgres.ts";

export type FirewallMode = "auto" | "off" | "require";

export interface HostPlan {
  name: string;
  dataservice: string;
  /** The directory of the host's own files. */
  directory: string;
  coordinatorUrl: string;
  token: string;
  /** The `rex.mjs` of another version, to run that version's agent. The default is this checkout's. */
  rex?: string | undefined;
  server: {
    /** The default is PostgreSQL. */
    database?: Database;
    member: RealMember;
    binDirectory: string;
    account: Account;
    /** If omitted, the agent uses its own default. */
    leaseFirewall?: FirewallMode | undefined;
    /** Further keys of the `[server]` table. */
    more?: Record<string, string>;
  } | null;
  /** Without `readOnlyPort`, the connector has no read-only listener. */
  connector: {
    port: number;
    readOnlyPort?: number;
    readOnlyFallback?: boolean;
    holdTimeoutMs: number;
    /**
     * Further keys of the `[connector]` table. The values are written as they are, so strings need their own quotes.
     */
    more?: Record<string, string>;
  } | null;
  /** The port for load balancers' health checks and for Prometheus. If omitted, monitoring is off. */
  monitoringPort?: number | undefined;
}

/** Where the agent keeps its state, beside its configuration file. */
export const STATE_DIRECTORY = "state";

/** Returns the text of the agent's configuration file. Strings are quoted as JSON, which is also valid TOML. */
export function agentConfig(plan: HostPlan): string {
  const { server, connector, monitoringPort } = plan;
  const lines = [
    `dataservice = ${JSON.stringify(plan.dataservice)}`,
    `host = ${JSON.stringify(plan.name)}`,
    `coordinator = ${JSON.stringify(plan.coordinatorUrl)}`,
    `token_file = "token"`,
    `state_directory = "${STATE_DIRECTORY}"`,
    ...(server ? serverTable(server) : []),
    ...(connector ? connectorTable(connector) : []),
    ...(monitoringPort === undefined ? [] : ["", "[monitoring]", `port = ${monitoringPort}`]),
  ];
  return `${lines.join("\n")}\n`;
}

function serverTable(server: NonNullable<HostPlan["server"]>): string[] {
  const { database = POSTGRES, member, binDirectory, account, leaseFirewall } = server;
  const more = { rebuild: "clone", ...database.settings(member), ...server.more };
  return [
    "",
    "[server]",
    `data_directory = ${JSON.stringify(member.dataDirectory)}`,
    `bin_directory = ${JSON.stringify(binDirectory)}`,
    `socket_directory = ${JSON.stringify(member.socketDirectory)}`,
    `host = ${JSON.stringify(member.host)}`,
    `port = ${member.port}`,
    `log_file = ${JSON.stringify(member.logFile)}`,
    ...(leaseFirewall === undefined ? [] : [`kernel_door = "${leaseFirewall}"`]),
    ...(account ? [`run_as = "nobody"`] : []),
    ...Object.entries(more).map(([key, value]) => `${key} = ${JSON.stringify(value)}`),
  ];
}

function connectorTable(connector: NonNullable<HostPlan["connector"]>): string[] {
  const { port, readOnlyPort, readOnlyFallback, holdTimeoutMs, more = {} } = connector;
  return [
    "",
    "[connector]",
    `port = ${port}`,
    ...(readOnlyPort === undefined ? [] : [`read_only_port = ${readOnlyPort}`]),
    // Agents of earlier versions do not know this key.
    ...(readOnlyFallback ? ["read_only_fallback = true"] : []),
    `hold_timeout_ms = ${holdTimeoutMs}`,
    ...Object.entries(more).map(([key, value]) => `${key} = ${value}`),
  ];
}
