/**
 * Removes the lease firewalls of a run's servers. The firewalls outlive their agents, so they are found through the
 * agents' configuration files.
 */
import { readFileSync } from "node:fs";
import { parse, TomlError } from "smol-toml";
import { listFirewalls, removeFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { claimTable, firewallTable } from "../../../agent/member/firewall/ruleset.ts";

/** Lists the nftables tables that agents with these configuration files may have created. */
export function listFirewallTables(configFiles: readonly string[]): string[] {
  return configFiles.flatMap((file) => {
    const { dataservice, host, server } = readConfiguration(file);
    return dataservice && host && server ? [firewallTable({ dataservice, host, port: server.port })] : [];
  });
}

/** Returns an empty object for invalid TOML, because no agent could have started with such a file. */
function readConfiguration(file: string): { dataservice?: string; host?: string; server?: { port: number } } {
  try {
    return parse(readFileSync(file, "utf8"));
  } catch (error) {
    if (error instanceof TomlError) return {};
    throw error;
  }
}

/**
 * Removes those of the tables that exist, and returns any that remain. The processes that could create them again must
 * have exited.
 */
export async function removeFirewalls(tables: readonly string[]): Promise<string[]> {
  if (tables.length === 0) return [];
  const existing = await listFirewalls();
  const exists = (table: string): boolean => existing.includes(table) || existing.includes(claimTable(table));
  for (const table of tables.filter(exists)) await removeFirewall(table);
  const after = existing.length === 0 ? [] : await listFirewalls();
  const left = tables.flatMap((table) => [table, claimTable(table)]).filter((table) => after.includes(table));
  return left.map((table) => `nftables table inet ${table}`);
}
