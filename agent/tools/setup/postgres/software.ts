/** Implements setup's `Software` interface for PostgreSQL. */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseSettings } from "../../../engine/postgres/files/configuration.ts";
import { findPassword } from "../../../engine/postgres/files/password-file.ts";
import { settingIn, settingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { livingPostmaster } from "../../../engine/postgres/host/postmaster.ts";
import type { Host } from "../host.ts";
import type { FoundServer, Software } from "../server.ts";
import { tasksOf } from "../trial.ts";
import { factsOf } from "./facts.ts";
import { adopt } from "./adopt.ts";
import { admit, arrange, closeSocket, holdLog, isUnused, openSocket } from "./arrange.ts";
import { createCluster, packagedServers, serverAt } from "./find.ts";
import { leaveManagedAsPlain } from "../../../engine/postgres/config/files.ts";
import { inherit, inheritRole } from "./inherit.ts";
import { leavePlain } from "./plain.ts";
import { giveServerBack } from "./remove.ts";
import { replicationTasks } from "./requirements.ts";
import { readIfExistsForSetup, on } from "../../../os/file-changes.ts";
import { unfitError } from "../tasks.ts";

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
  // Nothing stops the setup, because the agent itself sets whatever the server is missing.
  mustBeFit: () => {},
  mustBeAlone: ({ server }, checks) => {
    const manager = checks.find(({ ok, setup }) => !ok && setup === "stops");
    if (manager !== undefined) throw unfitError(`PostgreSQL ${server.name}`, tasksOf([manager]));
  },
  tasks: replicationTasks,
  settingsBefore: (host, dataDirectory) => {
    const settings = parseSettings(readIfExistsForSetup(on(host, join(dataDirectory, "postgresql.auto.conf"))) ?? "");
    return settings.some(({ name }) => name === "interrex.settings") ? null : settings;
  },
  prepare: () => [],
  startCommand: (_host, { server, facts }) => {
    const directory = facts.configFile === null ? server.dataDirectory : dirname(facts.configFile);
    const log = server.logFile === null ? "" : ` -l ${server.logFile}`;
    return `runuser -u ${facts.account.name} -- ${server.binDirectory}/pg_ctl -D ${directory}${log} start`;
  },
  // Nothing is needed, because the agent writes `standby.signal`.
  startReadOnly: () => [],
  giveBack: async (host, found, { member, before, isFounded }) => [
    ...openSocket(host, found),
    ...leaveManagedAsPlain({
      dataDirectory: on(host, found.server.dataDirectory),
      configFile: found.facts.configFile && on(host, found.facts.configFile),
    }),
    ...(isFounded
      ? giveServerBack(on(host, found.server.dataDirectory), before?.settings ?? [], {
          role: found.facts.role,
          hasOwnSlot: namesSlot(host, found),
        })
      : []),
    ...(isFounded ? await leavePlain(host, found, member) : []),
  ],
  create: createCluster,
  isUnused,
  inherit,
  inheritRole,
  arrange,
  adopt,
  passwordFor: ({ facts: { passwordFile } }, { user, given, server }) =>
    given ?? ((passwordFile && findPassword(passwordFile, { ...server, database: "replication", user })) || ""),
  admit,
  closeSocket,
  holdLog,
  tasksAfter: ({ server, facts }, isFounded) => {
    if (facts.role === "primary" && isFounded) {
      const why = "No slot keeps WAL for the replicas any more. To let a replica catch up after downtime, run here";
      return [{ why, lines: ["ALTER SYSTEM SET wal_keep_size = '4GB'; SELECT pg_reload_conf();"], isAdvice: true }];
    }
    const signalFile = join(server.dataDirectory, "standby.signal");
    if (facts.role !== "down" || !isFounded || !existsSync(signalFile)) return [];
    const why =
      "PostgreSQL is down and will start read-only. To start it writable, and only if no other member is the primary, first run";
    return [{ why, lines: [`rm ${signalFile}`] }];
  },
};

function namesSlot(host: Host, { server, facts }: FoundServer): boolean {
  const files = settingsFiles(on(host, facts.configFile ?? join(server.dataDirectory, "postgresql.conf")));
  return facts.role !== "primary" && Boolean(settingIn(files, "primary_slot_name"));
}
