/** Restores the lines that Interrex needs in PostgreSQL's configuration files. Spec: FOUND-15 */
import { planMemberRules } from "../../../engine/postgres/config/member-rules.ts";
import { findPassword } from "../../../engine/postgres/files/password-file.ts";
import { getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import { readIfExistsForSetup } from "../../../os/file-changes.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";
import type { Software } from "../server.ts";
import {
  admit,
  findConfigFiles,
  LOCAL_ONLY_ADDRESSES,
  repairSocketRules,
  SETTINGS_TITLE,
  withReload,
} from "./arrange.ts";
import { connectionTo } from "./facts.ts";
import { chooseListening } from "../listening.ts";

const QUERY_TIMEOUT_MS = 10_000;

/** The rule grants nothing new, because that system account owns the server's files. */
export const admitAgent: NonNullable<Software["repair"]> = async (host, found, { table }) => {
  const { queryError, account, socketDirectory, port } = found.facts;
  const [files, user, passwordFile] = [findConfigFiles(host, found), account.name, table["password_file"]];
  if (files === null || table["user"] !== user || !/pg_hba\.conf|authentication|password/i.test(queryError ?? ""))
    return [];
  // Setup sends no password, so the agent may get in where setup does not.
  const login = { host: socketDirectory, port, database: "postgres", user };
  const hasFile = /password/i.test(queryError ?? "") && passwordFile && readIfExistsForSetup(String(passwordFile));
  if (hasFile && findPassword(String(passwordFile), login) !== undefined) return [];
  const block = { title: "the agent's own login", lines: [`local all ${user} peer`], place: "first" } as const;
  return withReload(found, putBlock(files.rules, block));
};

/** These settings keep their values until the next start, even if no file has them any more. */
const UNWRITTEN_SQL = `SELECT name, setting FROM pg_settings WHERE name IN ('listen_addresses', 'wal_log_hints')
  AND source <> 'command line' AND name NOT IN (SELECT lower(name) FROM pg_file_settings WHERE name IS NOT NULL)`;

export const repairFiles: Software["repairFiles"] = async (host, found, { table, view }) => {
  const { server, facts } = found;
  const [files, address] = [findConfigFiles(host, found), String(table["host"])];
  if (files === null) return [];
  const others = (view?.members ?? []).filter(({ member }) => member !== view?.host);
  const place = { config_file: files.settings, data_directory: server.dataDirectory, host: address };
  const addresses = new Map(others.map(({ member, agent }) => [member, agent?.host ?? null]));
  const changes = admit(host, found, undefined);
  // The agent writes these lines only when an address changes. They depend on setup's, so they wait for its next round.
  if (changes.length === 0 && view !== null)
    changes.push(...withReload(found, planMemberRules(place, { members: addresses })));
  // The socket's rules repeat the method with which the administrator logs in, so that must work first.
  if (facts.queryError === null && table["kernel_door"] !== "off")
    changes.push(...(await repairSocketRules(host, found, files.rules)));
  const hasSettings = getBlockLines(readIfExistsForSetup(files.settings) ?? "", SETTINGS_TITLE).length > 0;
  if (hasSettings || facts.role === "down" || facts.queryError !== null) return changes;
  const listening = (await chooseListening(host, address)) ?? "*";
  const lines = (await connectionTo(facts).queryOnce(UNWRITTEN_SQL, QUERY_TIMEOUT_MS)).flatMap(({ name, setting }) => {
    if (name === "wal_log_hints") return setting === "on" ? ["wal_log_hints = on"] : [];
    if (!LOCAL_ONLY_ADDRESSES.test(String(setting))) return [`listen_addresses = '${String(setting)}'`];
    return isLoopbackAddress(address) ? [] : [`listen_addresses = '${listening}'`];
  });
  return [...changes, ...withReload(found, putBlock(files.settings, { title: SETTINGS_TITLE, lines, place: "last" }))];
};
