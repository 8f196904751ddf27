/** Creates or corrects the replication account of a MariaDB or MySQL primary. Spec: FOUND-15 */
import { isIPv4 } from "node:net";
import { quotedName } from "../../../engine/binlog/replication/acknowledgers.ts";
import { MODEL_HOST, withoutCopies } from "../../../engine/binlog/replication/address-accounts.ts";
import { columnText, quoteString, type Row } from "../../../engine/binlog/connection/connection.ts";
import { readSemiSyncStatus } from "../../../engine/binlog/replication/semi-sync.ts";
import { Deadline, isTimeout } from "../../../os/deadline.ts";
import { type Change, SetupError } from "../../../os/file-changes.ts";
import { until } from "../../../os/wait.ts";
import type { AccountLogin, ServerFacts } from "../server.ts";
import { queryAsAdmin } from "./administrator.ts";
import type { SetupDialect } from "./dialect.ts";
import { applyMask } from "../../../os/networks.ts";

const REPLICA_TIMEOUT_MS = 90_000;
const POLL_INTERVAL_MS = 200;

export async function makeAccount(
  { accounts, checks }: SetupDialect,
  facts: ServerFacts,
  { name, password, existing, allow = [] }: AccountLogin,
): Promise<Change[]> {
  const isKept = existing === "keep";
  const own = await findOwnAccounts(facts, name);
  const host = own.find((row) => row.host === MODEL_HOST)?.host ?? null;
  if (existing !== "reset" && (await accounts.isFit(facts, { name, host, password: isKept ? null : password })))
    return [];
  const names = (own.length > 0 ? own.map((row) => row.host) : listHosts(allow)).map((each) =>
    quotedName({ user: name, host: each }),
  );
  const identify = (row?: Row) => (isKept && row ? identifyAsBefore(row) : accounts.identify(password));
  const identified = names.map((account, index) => `${account} ${identify(own[index])}`).join(", ");
  // These statements succeed on a replica too, whatever it has of the account.
  const build = (expiry: string): string[] => [
    `CREATE USER IF NOT EXISTS ${identified} PASSWORD EXPIRE`,
    `GRANT ${["REPLICATION SLAVE", ...checks.copyRights].join(", ")} ON *.* TO ${names.join(", ")}`,
    `ALTER USER ${identified}${existing === "reset" ? " REQUIRE NONE" : ""} ACCOUNT UNLOCK PASSWORD EXPIRE ${expiry}`,
  ];
  const canCommit = async (): Promise<boolean> => {
    const { status, clients } = await readSemiSyncStatus((sql) => queryAsAdmin(facts, sql));
    return status !== "ON" || Number(clients) > 0;
  };
  const apply = async (): Promise<void> => {
    // A logged statement would wait for a replica, which needs the account to connect. So this server gets it first.
    // The expiry shows a later run that the replicas lack it, if this one is interrupted.
    if (!(await canCommit())) await queryAsAdmin(facts, "SET SESSION sql_log_bin = 0", ...build("INTERVAL 30 DAY"));
    if (!(await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(REPLICA_TIMEOUT_MS) }, canCommit)))
      throw commitWaitsError();
    await runLogged(facts, build("NEVER"));
  };
  const may = checks.copyRights.length > 0 ? "replicate and copy" : "replicate";
  const what = `${own.length > 0 ? "change" : "create"} the account ${names.join(", ")}, which may ${may}`;
  return [{ what, details: [], apply }];
}

/** Returns the hosts of the account's rows. The agents add the members' addresses to the model. Spec: HOSTS-4 */
export function listHosts(allow: readonly string[]): string[] {
  const toPattern = (network: string): string => {
    const [address = "", bits] = network.split("/");
    if (!isIPv4(address))
      throw new SetupError([`--allow ${network}: MariaDB and MySQL take only IPv4 networks, such as 10.0.0.0/16`]);
    const format = (bytes: string[]): string => applyMask(bytes, { bits: Number(bits), width: 8 }).join(".");
    return `${format(address.split("."))}/${format(["255", "255", "255", "255"])}`;
  };
  if (allow.includes("all") || allow.includes("0.0.0.0/0")) return ["%"];
  return [...new Set([MODEL_HOST, ...allow.filter((network) => network !== "samehost").map(toPattern)])];
}

/**
 * Returns the rows of setup's account, if that exists. The operator may have restricted it to the members' network.
 * Any other account with this name is the operator's.
 */
export async function findOwnAccounts(facts: ServerFacts, name: string): Promise<(Row & { host: string })[]> {
  const sql = `SELECT host AS host, plugin AS plugin, HEX(authentication_string) AS hash, ssl_type AS requires FROM mysql.user
    WHERE user = '${name}' AND host <> 'localhost' AND (host IN ('%', '${MODEL_HOST}') OR Repl_slave_priv = 'Y')`;
  const rows = (await queryAsAdmin(facts, sql)).map((row) => Object.assign(row, { host: columnText(row["host"]) }));
  const everywhere = rows.filter(({ host }) => host === "%" || host === MODEL_HOST);
  return everywhere.some(({ host }) => host === "%") ? everywhere : withoutCopies(rows);
}

/** Only setting a password ends its expiry. MySQL's hashes with `$` are binary, and MariaDB accepts no hexadecimal one. */
export function identifyAsBefore({ plugin, hash }: Row): string {
  const text = Buffer.from(columnText(hash), "hex").toString();
  return `IDENTIFIED WITH ${columnText(plugin)} AS ${text.startsWith("$") ? `0x${columnText(hash)}` : quoteString(text)}`;
}

export async function runLogged(facts: ServerFacts, statements: readonly string[]): Promise<void> {
  await queryAsAdmin(facts, "SET SESSION autocommit = 1", ...statements).catch((error: unknown) => {
    throw isTimeout(error) ? commitWaitsError() : new SetupError([`the server refuses: ${(error as Error).message}`]);
  });
}

function commitWaitsError(): SetupError {
  return new SetupError(["commits wait for a replica or a lock: see `rex ls`, then run this command again"]);
}
