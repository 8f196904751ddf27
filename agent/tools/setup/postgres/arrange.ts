/**
 * Plans the changes that a PostgreSQL server needs so that any member can stream from any other, and can be rewound
 * after a failover.
 */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import type { AgentConfig } from "../../../config/config.ts";
import { isTimeout } from "../../../os/deadline.ts";
import { signal } from "../../../os/processes.ts";
import { deleteBlock, getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import { networksFile, socketNoteFile } from "../before.ts";
import { restartOrAsk, timeoutError } from "../changes.ts";
import type { Host } from "../host.ts";
import type { AccountLogin, Arranged, Arrangement, FoundServer, ListenLine, Software } from "../server.ts";
import { isEmptyDirectory } from "../unit-files.ts";
import { OTHER_MANAGER } from "../../../engine/postgres/check/managers.ts";
import { REWIND_FUNCTIONS } from "../../../engine/postgres/rebuild/source.ts";
import { CAN_READ_FILES_SQL } from "../../../engine/postgres/check/facts.ts";
import { evaluateRequirements } from "../../../engine/requirements.ts";
import { getErrorCode, ServerConnection, type Row } from "../../../engine/postgres/connection/connection.ts";
import { buildTls } from "../../../engine/postgres/connection/tls.ts";
import { findSettingValue, readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { rulesAdmitOnly } from "../../../engine/postgres/files/socket-rules.ts";
import { findRunningPostmaster } from "../../../engine/postgres/host/postmaster.ts";
import { memberSlotName } from "../../../engine/postgres/replication/slots.ts";
import { NO_FREE_SLOT } from "../../../engine/postgres/replication/upstream-slot.ts";
import { connectionTo } from "./facts.ts";
import { REPLICA_RULES_TITLE } from "../../../engine/postgres/config/member-rules.ts";
import { computeScramVerifier, isVerifierOf } from "../../../engine/postgres/connection/verifier.ts";
import { LOGIN_BLOCK } from "../../../engine/replication-login.ts";
import { SetupError, readIfExistsForSetup, type Change, hostPath, writeFile } from "../../../os/file-changes.ts";
import { KnownKeys } from "../../../engine/known-keys.ts";
import { chooseListening } from "../listening.ts";
import { OWN_SETTINGS_TITLE } from "./adopted-files.ts";
import { isIP } from "node:net";
import { isMemberStream } from "#shared/domain/host-replacement.ts";

const SOCKET_RULES = "the lease firewall cannot close a Unix socket, so others connect by TCP";
export const SETTINGS_TITLE = "for replicas and their rewind";
const QUERY_TIMEOUT_MS = 10_000;
/** The values of `listen_addresses` with which no other host can connect. */
export const LOCAL_ONLY_ADDRESSES = /^\s*(localhost|127\.0\.0\.1|::1|)\s*$/;
/** Objects created after initdb have this OID or a higher one. */
const FIRST_OID = 16_384;

const STATE_SQL = `
  SELECT (SELECT count(*) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND backend_type IN ('client backend', 'walsender'))::int AS sessions,
    current_setting('wal_log_hints')::bool OR current_setting('data_checksums')::bool AS can_rewind,
    current_setting('archive_mode') <> 'off' AS archives,
    (SELECT coalesce(json_agg(rolname), '[]') FROM pg_roles WHERE rolcanlogin AND rolname <> current_user) AS roles,
    EXISTS (SELECT FROM pg_hba_file_rules WHERE type = 'local' AND (auth_method NOT IN ('peer', 'reject') OR options IS NOT NULL)) AS lets_any_in,
    EXISTS (SELECT FROM pg_database WHERE oid >= ${FIRST_OID}) OR EXISTS (SELECT FROM pg_roles WHERE oid >= ${FIRST_OID} AND rolname <> 'interrex')
      OR EXISTS (SELECT FROM pg_class WHERE oid >= ${FIRST_OID}) OR EXISTS (SELECT FROM pg_proc WHERE oid >= ${FIRST_OID})
      OR EXISTS (SELECT FROM pg_largeobject_metadata) AS is_used`;

/** Returns null if the server is down. */
async function queryState({ server, facts }: FoundServer): Promise<Row | null> {
  if (facts.role === "down") return null;
  if (facts.hasTimedOut) throw timeoutError(server.name);
  if (facts.queryError !== null)
    throw new SetupError([`PostgreSQL ${server.name} does not let ${facts.account.name} in: ${facts.queryError}`]);
  const [row = {}] = await connectionTo(facts).queryOnce(STATE_SQL, QUERY_TIMEOUT_MS);
  return row;
}

export async function isUnused(host: Host, found: FoundServer): Promise<boolean> {
  if (isEmptyDirectory(host, found.server.dataDirectory)) return true;
  const state = await queryState(found);
  return state !== null && state["is_used"] === false && state["sessions"] === 0;
}

export async function arrange(host: Host, found: FoundServer, wanted: Arrangement): Promise<Arranged> {
  const { server, facts } = found;
  const { login, isCopied, isPrimary } = wanted;
  const state = await queryState(found);
  if (state === null && !isCopied)
    throw new SetupError([`PostgreSQL ${server.name} is down: start it, then run this command again`]);
  const files = findConfigFiles(host, found);
  const isIdle = isCopied || state?.["sessions"] === 0;
  const canRewind = isIdle || state?.["can_rewind"] === true;
  const isUnreachable = LOCAL_ONLY_ADDRESSES.test(facts.listenAddresses);
  const willRestart = isIdle || isUnreachable || (wanted.hasBackups === true && state?.["archives"] === false);
  const lines = [
    ...(isUnreachable ? [`listen_addresses = '${(await chooseListening(host, wanted.address)) ?? "*"}'`] : []),
    // pg_rewind needs data checksums or wal_log_hints. A server that is about to be replaced by a copy always gets
    // wal_log_hints, because it will have the primary's checksum setting, not its current one.
    ...(isCopied || (willRestart && state?.["can_rewind"] !== true) ? ["wal_log_hints = on"] : []),
  ];
  const passwordFile = facts.passwordFile ?? join(facts.account.home ?? host.configuration, ".pgpass");
  const changes = files ? putBlock(files.settings, { title: SETTINGS_TITLE, lines, place: "last" }) : [];
  if (login !== null) {
    const role = isPrimary ? await makeRole(found, login) : [];
    if (role.length > 0 && facts.role !== "primary")
      throw new SetupError([
        `this server is read-only, and the role ${login.name} cannot be created: give --replication-user`,
      ]);
    changes.push(
      ...storePassword(host, found, { file: passwordFile, ...login }),
      ...admit(host, found, wanted.allow),
      ...role,
    );
  }
  // If the server is in use and others can replicate from it, the restart is the one that its archive asks for.
  const isRestarted = !isCopied && lines.length > 0 && (isIdle || isUnreachable);
  const restart = isRestarted ? restartOrAsk(host, server, isIdle) : { changes: [], tasks: [] };
  // An existing replica keeps the role with which it streams. If that is the operator's own role, it may lack the
  // privileges for pg_rewind, so this member is rebuilt by clone.
  const own = facts.upstream === null || facts.replicationUser?.name === login?.name ? login : null;
  const rebuild = canRewind && own !== null ? "rewind" : "clone";
  return {
    changes: [...changes, ...restart.changes],
    tasks: restart.tasks,
    checks: await evaluateRequirements([OTHER_MANAGER], server),
    options: { rebuild, ...(own && { replicationUser: own.name, passwordFile }) },
  };
}

/** On a host that has taken the primary's files, the line has moved to the block of its own settings. */
export function findListenLine(host: Host, found: FoundServer): ListenLine | null {
  const path = findConfigFiles(host, found)?.settings ?? "";
  for (const title of [OWN_SETTINGS_TITLE, SETTINGS_TITLE]) {
    const lines = getBlockLines(readIfExistsForSetup(path) ?? "", title).filter(Boolean);
    const line = lines.find((each) => each.startsWith("listen_addresses"));
    const replace = (next: string) =>
      putBlock(path, { title, lines: lines.map((each) => (each === line ? next : each)), place: "last" });
    if (line !== undefined) return { path, line, replace };
  }
  return null;
}

export const storePassword: Software["storePassword"] = (host, { facts }, { file, name, password }) => {
  const block = { title: LOGIN_BLOCK, lines: [`*:*:*:${name}:${password}`], place: "first", isSecret: true } as const;
  return putBlock(hostPath(host, file), block, { ...facts.account, mode: 0o600 });
};

/**
 * Locates `postgresql.conf` and `pg_hba.conf`. Returns null if they belong in a data directory that is still empty: the
 * copy brings the primary's.
 */
export function findConfigFiles(
  host: Host,
  { server, facts }: FoundServer,
): { settings: string; rules: string; hasTls: boolean } | null {
  const settings = hostPath(host, facts.configFile ?? join(server.dataDirectory, "postgresql.conf"));
  if (!existsSync(settings)) return null;
  const setting = (name: string) => findSettingValue(readSettingsFiles(settings), name);
  const rules = facts.rules?.file ?? setting("hba_file") ?? join(dirname(settings), "pg_hba.conf");
  return { settings, rules, hasTls: /^(on|true|yes|1)$/i.test(setting("ssl") ?? "") };
}

/**
 * Adds `pg_hba.conf` rules that admit the replication role from the networks in `allow`. Without `allow`, existing
 * rules stay as they are, and lost ones come back for the networks that they had.
 */
export function admit(host: Host, found: FoundServer, allow: string[] | undefined): Change[] {
  const files = findConfigFiles(host, found);
  const title = REPLICA_RULES_TITLE;
  if (files === null) return [];
  const written = getBlockLines(readIfExistsForSetup(files.rules) ?? "", title).filter((line) => line !== "");
  const rules =
    allow === undefined
      ? written
          .map((line) => line.split(/\s+/))
          .filter(([type, , user]) => type?.startsWith("host") && user === "interrex")
      : [];
  const listNetworks = (database: string) => rules.filter((rule) => rule[1] === database).map((rule) => rule[3] ?? "");
  // The agent adds the other members. A container's network is private, and its address changes with each start.
  const noted = readIfExistsForSetup(networksFile(host))?.match(/\S+/g) ?? [host.container ? "samenet" : "samehost"];
  // A network that was not noted is the operator's choice, or has come with the primary's file.
  const edited = ["replication", "postgres"].map(listNetworks).find((each) => each.some((one) => !noted.includes(one)));
  const networks = allow ?? edited ?? noted;
  const file = { path: networksFile(host), content: `${networks.join("\n")}\n`, mode: 0o644 };
  const note = networks.join() === noted.join() ? [] : writeFile(file, `note the replicas' networks in ${file.path}`);
  const type = rules[0]?.[0] ?? (files.hasTls ? "hostssl" : "host");
  const missing = networks.flatMap((network) =>
    ["replication", "postgres"]
      .filter((database) => !listNetworks(database).includes(network))
      .map((database) => `${type} ${database} interrex ${network} scram-sha-256`),
  );
  if (missing.length === 0) return note;
  const lines = [...(allow === undefined ? written : []), ...missing];
  return [...withReload(found, putBlock(files.rules, { title, lines, place: "first" })), ...note];
}

/** With `--allow members`, ends the streams of other hosts, because a session outlasts the rule that admitted it. */
export const endOtherStreams: Software["applyAllow"] = async ({ facts }, { allow, view }) => {
  const query = (sql: string) => connectionTo(facts).queryOnce(sql, QUERY_TIMEOUT_MS);
  const rows = await query(
    "SELECT pid, host(client_addr) AS address, application_name AS name FROM pg_stat_activity WHERE usename = 'interrex' AND backend_type = 'walsender' AND client_addr IS NOT NULL",
  );
  const isMember = ({ address, name }: Row) =>
    view.members.some(
      ({ member, server }) =>
        server?.host === address || (!isIP(server?.host ?? "") && isMemberStream(String(name), member)),
    );
  return (allow.every((network) => network === "samehost") ? rows.filter((row) => !isMember(row)) : []).map(
    ({ pid, address }) => ({
      what: `end the stream ${Number(pid)} of ${String(address)}, which is no member's address`,
      details: [],
      apply: async () => void (await query(`SELECT pg_terminate_backend(${Number(pid)})`)),
    }),
  );
};

export async function admitsOthers(host: Host, found: FoundServer): Promise<boolean> {
  const rules = readIfExistsForSetup(findConfigFiles(host, found)?.rules ?? "") ?? "";
  return getBlockLines(rules, REPLICA_RULES_TITLE).some((line) => line.includes(" samenet "));
}

/** Restricts the Unix socket to the administrator, if that locks nobody out or if `isWanted` is set. Spec: KERNEL-5 */
export async function restrictSocket(host: Host, found: FoundServer, isWanted: boolean): Promise<Change[]> {
  const files = findConfigFiles(host, found);
  const { name } = found.facts.account;
  if (files === null || rulesAdmitOnly(readIfExistsForSetup(files.rules) ?? "", name)) return [];
  if (!isWanted) {
    const state = await queryState(found);
    const roles = (state?.["roles"] ?? []) as string[];
    const accounts = roles.length === 0 ? "" : (await host.run("getent", ["passwd", "--", ...roles])).stdout;
    if (state?.["lets_any_in"] !== false || accounts !== "") return [];
  }
  const own = (readIfExistsForSetup(files.rules) ?? "").match(
    new RegExp(`^local\\s+all\\s+(?:all|${name})\\s+(?!reject)([^#\\n]+)`, "m"),
  )?.[1];
  const lines = [`local all ${name} ${own?.trim() ?? "peer"}`, "local all all reject"];
  const block = putBlock(files.rules, { title: SOCKET_RULES, lines, place: "first" });
  return [...withReload(found, block), ...noteSocketRules(host)];
}

function noteSocketRules(host: Host): Change[] {
  const path = socketNoteFile(host);
  return writeFile({ path, content: "", mode: 0o644 }, `note in ${path} that the socket is restricted`);
}

/** Restricts the socket again if setup has done so before. */
export async function repairSocketRules(host: Host, found: FoundServer, rules: string): Promise<Change[]> {
  if (existsSync(socketNoteFile(host))) return restrictSocket(host, found, true);
  return getBlockLines(readIfExistsForSetup(rules) ?? "", SOCKET_RULES).length > 0 ? noteSocketRules(host) : [];
}

export function unrestrictSocket(host: Host, found: FoundServer): Change[] {
  const files = findConfigFiles(host, found);
  return files === null ? [] : withReload(found, deleteBlock(files.rules, SOCKET_RULES));
}

export function withReload({ server }: FoundServer, changes: Change[]): Change[] {
  return changes.map((change) => ({
    ...change,
    apply: async () => {
      await change.apply();
      const postmaster = findRunningPostmaster(server.dataDirectory);
      if (postmaster !== null) signal(postmaster.pid, "SIGHUP");
    },
  }));
}

export async function makeRole({ facts }: FoundServer, { name, password, existing }: AccountLogin): Promise<Change[]> {
  const verifier = computeScramVerifier(password);
  const checkSql = `SELECT rolpassword, rolreplication AND rolcanlogin AND coalesce(rolvaliduntil > now(), true) AND rolconnlimit <> 0
    AND has_database_privilege(oid, 'postgres', 'connect') AND ${CAN_READ_FILES_SQL} AS is_fit FROM pg_authid WHERE rolname = '${name}'`;
  const [role] = await connectionTo(facts).queryOnce(checkSql, QUERY_TIMEOUT_MS);
  const isKept = role !== undefined && existing === "keep";
  if (role?.["is_fit"] === true && (isKept || isVerifierOf(String(role["rolpassword"]), password))) return [];
  // Setup's sessions commit locally, so these statements do not wait for a replica that cannot log in.
  const statements = [
    `${role ? "ALTER" : "CREATE"} ROLE ${name} LOGIN REPLICATION CONNECTION LIMIT -1 ${isKept ? "" : `PASSWORD '${verifier}'`} VALID UNTIL 'infinity'`,
    `DO $$ BEGIN IF NOT has_database_privilege('${name}', 'postgres', 'connect') THEN GRANT CONNECT ON DATABASE postgres TO ${name}; END IF; END $$`,
    `GRANT EXECUTE ON FUNCTION ${REWIND_FUNCTIONS.join(", ")} TO ${name}`,
  ];
  const apply = async (): Promise<void> => {
    for (const sql of statements) await connectionTo(facts).queryOnce(sql, QUERY_TIMEOUT_MS);
  };
  return [
    {
      what: `${role ? "change" : "create"} the role ${name}, which may replicate, and read what pg_rewind reads`,
      details: [],
      apply,
    },
  ];
}

/**
 * Creates this member's replication slot on the primary before the copy begins. Otherwise the checkpoint that another
 * host's copy triggers would remove WAL that this host needs. Returns a function that drops the slot.
 */
export async function holdLog(config: AgentConfig, primary: Endpoint): Promise<() => Promise<void>> {
  const { host: member, server } = config;
  const user = server?.replication_user ?? "";
  const passwordFile = server?.password_file ?? null;
  const target = {
    ...primary,
    user,
    passwordFile,
    database: "replication",
    replication: "true",
    applicationName: "rex agent setup",
  } as const;
  const tls = buildTls(new Map(), null, KnownKeys.of(config.state_directory).guard(primary));
  const query = (sql: string) => new ServerConnection({ ...target, tls }).queryOnce(sql, QUERY_TIMEOUT_MS);
  try {
    await query(`CREATE_REPLICATION_SLOT ${memberSlotName(member)} PHYSICAL RESERVE_WAL`);
  } catch (error) {
    // The slot exists already, or the primary has no free slot. The copy may succeed anyway.
    if (getErrorCode(error) === "42710" || NO_FREE_SLOT.has(getErrorCode(error))) return async () => {};
    const address = hostAndPort(primary.host, primary.port);
    if (getErrorCode(error) === "ECONNREFUSED")
      throw new SetupError([
        `the primary's server does not listen at ${address}. If setup on its host has asked for a restart, do that first.`,
        "Otherwise see that it runs, and that no firewall rejects this host. Then run this command again.",
      ]);
    if (isTimeout(error) || /^E[A-Z]{5,}$/.test(getErrorCode(error)))
      throw new SetupError([
        `the primary's server at ${address} cannot be reached: ${(error as Error).message}`,
        "Open that port to this host, then run this command again.",
      ]);
    throw new SetupError([
      `the primary at ${address} does not let ${user} in: ${(error as Error).message}`,
      "The primary's agent admits a member that reaches its port. To admit a network instead, run `rex agent setup --allow NETWORK,NETWORK --apply` on each member.",
      "If the members log in with a role of yours, give --replication-user, and write its password into ~postgres/.pgpass.",
    ]);
  }
  return async () => void (await query(`DROP_REPLICATION_SLOT ${memberSlotName(member)}`).catch(() => {}));
}
