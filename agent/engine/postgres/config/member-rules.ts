/**
 * Adds `pg_hba.conf` rules for the replication logins of the members that setup's rules do not cover: without `--allow`,
 * all but this one. Nothing is written if replicas log in through the operator's own rules.
 * Spec: HOSTS-4
 */
import { BlockList, isIP } from "node:net";
import { dirname, join } from "node:path";
import type { ServerConfig } from "../../../config/config.ts";
import { signal } from "../../../os/processes.ts";
import { getBlockLines, deleteBlock, putBlock } from "../../../os/file-blocks.ts";
import { findSettingValue, readSettingsFiles } from "../files/setting-files.ts";
import { findRunningPostmaster } from "../host/postmaster.ts";
import { type Change, readIfExistsForSetup } from "../../../os/file-changes.ts";
import { isLoopbackAddress, findNetwork } from "../../../os/networks.ts";
import type { Admissions } from "../../engine.ts";

/** The titles of the block that setup writes, and of the block that this file writes. */
export const REPLICA_RULES_TITLE = "replicas, and their rewind";
const TITLE = "members in other networks";

const OUTGOING = ", outgoing";

/**
 * Returns the `pg_hba.conf` lines for the members that setup's rules do not cover. A member whose address is unknown
 * keeps its existing lines. `rules` is the text of `pg_hba.conf`. `ownNetwork` is the network that `samenet` means.
 */
export function linesForMembers(rules: string, { members, sources }: Admissions, ownNetwork: string | null): string[] {
  const setupRules = getBlockLines(rules, REPLICA_RULES_TITLE)
    .map((line) => line.split(" "))
    .filter((fields) => fields.length === 5);
  const [type, , user, , method] = setupRules[0] ?? [];
  if (type === undefined || setupRules.some(([, , , network]) => network === "all")) return [];
  const covered = new BlockList();
  for (const [, , , network] of setupRules) {
    const [address = "", bits] = (network === "samenet" ? ownNetwork : network)?.split("/") ?? [];
    if (isIP(address) !== 0 && bits !== undefined) covered.addSubnet(address, Number(bits), addressFamily(address));
  }
  const before = getBlockLines(rules, TITLE);
  const toLines = (label: string, address: string | null): string[] => {
    if (address === null) return before.filter((line) => line.endsWith(` # ${label}`));
    if (isIP(address) === 0 || isLoopbackAddress(address) || covered.check(address, addressFamily(address))) return [];
    const network = `${address}/${isIP(address) === 4 ? 32 : 128}`;
    return ["replication", "postgres"].map((name) => `${type} ${name} ${user} ${network} ${method} # ${label}`);
  };
  const written = before.flatMap((line) => / # ([^\s,]+)/.exec(line)?.[1] ?? []);
  const names = members ? [...members.keys()] : [...written, ...(sources?.keys() ?? [])];
  return [...new Set(names)].toSorted().flatMap((member) => {
    const [address = null, source = null] = [members?.get(member), sources?.get(member)];
    const own = toLines(member, address);
    const isSame = own.some((line) => line.includes(` ${source}/`));
    return isSame ? own : own.concat(toLines(member + OUTGOING, source));
  });
}

function addressFamily(address: string): "ipv4" | "ipv6" {
  return isIP(address) === 4 ? "ipv4" : "ipv6";
}

type Place = Pick<ServerConfig, "config_file" | "data_directory" | "host">;

export function planMemberRules(server: Place, admissions: Admissions): Change[] {
  const settings = server.config_file ?? join(server.data_directory, "postgresql.conf");
  const path = findSettingValue(readSettingsFiles(settings), "hba_file") ?? join(dirname(settings), "pg_hba.conf");
  const lines = linesForMembers(readIfExistsForSetup(path) ?? "", admissions, findNetwork(server.host));
  return lines.length > 0 ? putBlock(path, { title: TITLE, lines, place: "first" }) : deleteBlock(path, TITLE);
}

/** Updates the rules and reloads the server. Returns the new lines, or null if nothing changed. */
export function admitMembers(server: Place, admissions: Admissions): string[] | null {
  const [change] = planMemberRules(server, admissions);
  if (!change) return null;
  void change.apply();
  const postmaster = findRunningPostmaster(server.data_directory);
  if (postmaster !== null) signal(postmaster.pid, "SIGHUP");
  return change.details;
}
