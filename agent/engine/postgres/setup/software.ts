/** What setup does in its own way for PostgreSQL. */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseSettings } from "../files/configuration.ts";
import { findPassword } from "../files/password-file.ts";
import { livingPostmaster } from "../host/postmaster.ts";
import { SetupError, taskLines, textOf, type Change } from "../../../setup/changes.ts";
import { on } from "../../../setup/host.ts";
import type { Software, ServerFacts } from "../../../setup/server.ts";
import { tasksOf } from "../../../setup/trial.ts";
import { factsOf, connectionTo } from "./facts.ts";
import { adopt } from "./adopt.ts";
import { admit, arrange, closeSocket, holdLog, isUnused } from "./arrange.ts";
import { createCluster, packagedServers, serverAt } from "./find.ts";
import { giveServerBack } from "./remove.ts";
import { replicationTasks } from "./requirements.ts";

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
    const manager = checks.find(({ ok, setup }) => !ok && setup === "stops");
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
