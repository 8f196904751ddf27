/** What setup does in its own way for PostgreSQL. */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { isIPv6 } from "node:net";
import { parseSettings } from "../files/configuration.ts";
import { findPassword } from "../files/password-file.ts";
import { livingPostmaster } from "../host/postmaster.ts";
import { findsManager } from "../check/managers.ts";
import { SetupError, taskLines, textOf, type Change, type Task } from "../../../setup/changes.ts";
import { on } from "../../../setup/host.ts";
import type { Software, ServerFacts, FoundServer } from "../../../setup/server.ts";
import { tasksOf } from "../../../setup/trial.ts";
import { factsOf, connectionTo } from "./facts.ts";
import { adopt } from "./adopt.ts";
import { admit, arrange, closeSocket, holdLog, isUnused, ONLY_THIS_HOST } from "./arrange.ts";
import { createCluster, packagedServers, serverAt } from "./find.ts";
import { giveServerBack } from "./remove.ts";
import { isInner, networkOf } from "../../../setup/address.ts";
import type { EngineCheck } from "../../engine.ts";
import type { Table } from "../../../setup/config-text.ts";

export const POSTGRES: Software = {
  title: "PostgreSQL",
  stopSignal: "INT",
  canReload: true,
  packaged: packagedServers,
  mainProcess: (dataDirectory) => {
    try {
      return livingPostmaster(dataDirectory)?.pid ?? null;
    } catch {
      return null;
    }
  },
  at: serverAt,
  facts: factsOf,
  values: ({ facts }) => ({ user: facts.account.name }),
  // Its agent sets what the server lacks.
  mustBeFit: () => {},
  mustBeAlone: ({ server }, checks) => {
    const manager = checks.find(findsManager);
    if (manager === undefined) return;
    const why = `PostgreSQL ${server.name} cannot be taken over as it is. Nothing was changed.`;
    throw new SetupError([why, ...taskLines(tasksOf([manager]))]);
  },
  tasks: replicationTasks,
  settingsBefore: (host, dataDirectory) => {
    const settings = parseSettings(textOf(on(host, join(dataDirectory, "postgresql.auto.conf"))) ?? "");
    return settings.some(({ name }) => name === "interrex.settings") ? null : settings;
  },
  prepare: () => [],
  startCommand: (_host, { server, facts }) => {
    const directory = facts.configFile === null ? server.dataDirectory : dirname(facts.configFile);
    const log = server.logFile === null ? "" : ` -l ${server.logFile}`;
    return `runuser -u ${facts.account.name} -- ${server.binDirectory}/pg_ctl -D ${directory}${log} start`;
  },
  // Its agent writes `standby.signal`.
  startReadOnly: () => [],
  giveBack: async (host, { server, facts }, { before, isFounded }) =>
    isFounded
      ? [
          ...(await dropSlots(facts)),
          ...giveServerBack(on(host, server.dataDirectory), before?.settings ?? [], facts.role),
        ]
      : [],
  create: createCluster,
  isUnused,
  arrange,
  adopt,
  passwordFor: ({ facts: { passwordFile } }, { user, given, server }) =>
    given ?? ((passwordFile && findPassword(passwordFile, { ...server, database: "replication", user })) || ""),
  admit,
  closeSocket,
  holdLog,
  tasksAfter: ({ server, facts }, isFounded) => {
    const signalFile = join(server.dataDirectory, "standby.signal");
    if (facts.role !== "down" || !isFounded || !existsSync(signalFile)) return [];
    const why =
      "PostgreSQL is down and will start read-only. To start it writable, and only if no other member is the primary, first type";
    return [{ why, lines: [`rm ${signalFile}`] }];
  },
};

const QUESTION_MS = 5_000;
/** A slot in use stays: its replica's stream advances it. */
const IDLE = String.raw`FROM pg_replication_slots WHERE slot_name LIKE 'interrex\_%' AND slot_type = 'physical' AND NOT active`;

export async function dropSlots(facts: ServerFacts): Promise<Change[]> {
  if (facts.role === "down" || facts.trouble !== null) return [];
  const names = await ask(facts, `SELECT slot_name AS name ${IDLE}`);
  if (names.length === 0) return [];
  const apply = async (): Promise<void> =>
    void (await ask(facts, `SELECT pg_drop_replication_slot(slot_name) ${IDLE}`));
  return [
    {
      what: `drop the replication slots that would fill the disk without the agent: ${names.join(", ")}`,
      details: [],
      apply,
    },
  ];
}

async function ask(facts: ServerFacts, sql: string): Promise<string[]> {
  const connection = connectionTo(facts);
  const rows = await connection.askOnce(sql, QUESTION_MS);
  return rows.map(({ name }) => String(name));
}

/** `table`: the server's section of the configuration; `checks`: what the agent's own checks found. */
export function replicationTasks(found: FoundServer, table: Table, checks: readonly EngineCheck[]): Task[] {
  const { facts } = found;
  const address = String(table["host"]);
  // The checks say why the server refuses the login.
  if (facts.trouble !== null) return reach(found, address);
  // Once the coordinator knows the other members, the checks test each of them by its address.
  const areOthersKnown = checks.some(({ name }) => name.endsWith("may stream from here"));
  const rules = areOthersKnown ? [] : rule(found, address);
  return [
    ...reach(found, address),
    ...(table["replication_user"] === undefined ? role(found) : []),
    ...password(found, table),
    ...rules,
  ];
}

function reach({ server, facts }: FoundServer, address: string): Task[] {
  if (isInner(address) || !ONLY_THIS_HOST.test(facts.listenAddresses)) return [];
  const file = facts.configFile ?? join(server.dataDirectory, "postgresql.conf");
  const why = `The other hosts cannot reach the server: it listens to this host alone. In ${file}, before its next restart`;
  return [{ why, lines: [`listen_addresses = '*'`] }];
}

function role({ facts }: FoundServer): Task[] {
  if (facts.role === "down" || facts.replicationUser !== null) return [];
  const why =
    "No role for replication exists. Create one on the primary, with your own password, then run `rex agent setup` again";
  return [{ why, lines: ["CREATE ROLE replicator LOGIN REPLICATION PASSWORD '...';"] }];
}

/** A primary has no such password yet, and needs it when another host takes over. */
function password({ facts }: FoundServer, table: Table): Task[] {
  const user = table["replication_user"];
  if (!facts.rules?.askPassword || user === undefined || table["password_file"] !== undefined) return [];
  const file = join(facts.account.home ?? "/", ".pgpass");
  const why = `When another host is the primary, this server logs in there as ${user}. Put the password into ${file}, for ${facts.account.name} alone (mode 600); then type this again`;
  return [{ why, lines: [`*:*:*:${user}:PASSWORD`] }];
}

function rule({ server, facts }: FoundServer, address: string): Task[] {
  const user = facts.replicationUser?.name;
  const isFor = (name: string): boolean => name === "all" || name === user || name.startsWith("+");
  if (isInner(address) || facts.rules === null || facts.rules.roles.some(isFor)) return [];
  const network = networkOf(address);
  const line = `host replication ${user ?? "replicator"} ${network ?? `ADDRESS/${isIPv6(address) ? 128 : 32}`} scram-sha-256`;
  const reload = `kill -HUP $(head -1 ${join(server.dataDirectory, "postmaster.pid")})`;
  const each = network === null ? " once for each other host, with that host's address" : "";
  const why = `No rule lets replicas of other hosts in. Add the first line to ${facts.rules.file}${each}, then type the second`;
  return [{ why, lines: [line, reload] }];
}
