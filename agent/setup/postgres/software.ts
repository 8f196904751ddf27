/** What setup does in its own way for PostgreSQL. */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseSettings } from "../../engine/postgres/files/configuration.ts";
import { livingPostmaster } from "../../engine/postgres/host/postmaster.ts";
import { findsManager } from "../../engine/postgres/check/managers.ts";
import { SetupError, taskLines, textOf } from "../changes.ts";
import { on } from "../host.ts";
import type { Software } from "../server.ts";
import { tasksOf } from "../trial.ts";
import { factsOf } from "./facts.ts";
import { packagedServers, serverAt } from "./find.ts";
import { giveServerBack } from "./give-back.ts";
import { replicationTasks } from "./replication.ts";
import { dropSlots } from "./slots.ts";

export const POSTGRES: Software = {
  title: "PostgreSQL",
  stopSignal: "INT",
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
  tasksAfter: ({ server, facts }, isFounded) => {
    const signalFile = join(server.dataDirectory, "standby.signal");
    if (facts.role !== "down" || !isFounded || !existsSync(signalFile)) return [];
    const why =
      "PostgreSQL is down and will start read-only. To start it writable, and only if no other member is the primary, first type";
    return [{ why, lines: [`rm ${signalFile}`] }];
  },
};
