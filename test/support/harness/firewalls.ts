/** Removes the lease firewalls of a run's servers. They outlive their agents, and are found by the agents' files. */
import { readFileSync } from "node:fs";
import { parse, TomlError } from "smol-toml";
import { listFirewalls, removeFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { claimTable, firewallTable } from "../../../agent/member/firewall/ruleset.ts";

/** The names of the tables that agents with these configuration files may have made. */
export function firewallTablesOf(configFiles: readonly string[]): string[] {
  return configFiles.flatMap((file) => {
    const { dataservice, host, server } = readConfiguration(file);
    return dataservice && host && server ? [firewallTable({ dataservice, host, port: server.port })] : [];
  });
}

/** Empty for a file that no agent could have started with. */
function readConfiguration(file: string): { dataservice?: string; host?: string; server?: { port: number } } {
  try {
    return parse(readFileSync(file, "utf8"));
  } catch (error) {
    if (error instanceof TomlError) return {};
    throw error;
  }
}

/** Removes those that exist. The processes that could make them again must have ended. Returns what is left. */
export async function removeFirewalls(tables: readonly string[]): Promise<string[]> {
  if (tables.length === 0) return [];
  const there = await listFirewalls();
  const isThere = (table: string): boolean => there.includes(table) || there.includes(claimTable(table));
  for (const table of tables.filter(isThere)) await removeFirewall(table);
  const after = there.length === 0 ? [] : await listFirewalls();
  const left = tables.flatMap((table) => [table, claimTable(table)]).filter((table) => after.includes(table));
  return left.map((table) => `nftables table inet ${table}`);
}
