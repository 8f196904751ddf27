/** Implements setup's `Software` interface for PostgreSQL. */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { parseSettings } from "../../../engine/postgres/files/configuration.ts";
import { findPassword } from "../../../engine/postgres/files/password-file.ts";
import { findSettingValue, readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { findRunningPostmaster } from "../../../engine/postgres/host/postmaster.ts";
import type { Host } from "../host.ts";
import type { FoundServer, Software } from "../server.ts";
import { checksToTasks } from "../trial.ts";
import { gatherPostgresFacts } from "./facts.ts";
import { adopt } from "./adopt.ts";
import {
  admit,
  arrange,
  findListenLine,
  admitsOthers,
  endOtherStreams,
  restrictSocket,
  holdLog,
  isUnused,
  makeRole,
  storePassword,
  unrestrictSocket,
} from "./arrange.ts";
import { createCluster, packagedServers, serverAt } from "./find.ts";
import { leaveManagedAsPlain } from "../../../engine/postgres/config/files.ts";
import { inherit, inheritRole } from "./inherit.ts";
import { restorePlainStreaming } from "./plain.ts";
import { planRestoreServer } from "./remove.ts";
import { admitAgent, repairFiles } from "./repair.ts";
import { replicationTasks } from "./requirements.ts";
import { readIfExistsForSetup, hostPath } from "../../../os/file-changes.ts";
import { unfitError } from "../tasks.ts";
import { planCertificate } from "./certificate.ts";

export const POSTGRES: Software = {
  title: "PostgreSQL",
  stopSignal: "INT",
  canReload: true,
  packaged: packagedServers,
  mainProcess: (dataDirectory) => {
    try {
      return findRunningPostmaster(dataDirectory)?.pid ?? null;
    } catch {
      return null;
    }
  },
  at: serverAt,
  facts: gatherPostgresFacts,
  values: ({ facts }) => ({ user: facts.account.name }),
  // Nothing stops the setup, because the agent itself sets whatever the server is missing.
  assertManageable: () => {},
  assertNoOtherManager: ({ server }, checks) => {
    const manager = checks.find(({ ok, setup }) => !ok && setup === "stops");
    if (manager !== undefined) throw unfitError(`PostgreSQL ${server.name}`, checksToTasks([manager]));
  },
  tasks: replicationTasks,
  settingsBefore: (host, dataDirectory) => {
    const settings = parseSettings(
      readIfExistsForSetup(hostPath(host, join(dataDirectory, "postgresql.auto.conf"))) ?? "",
    );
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
  restore: async (host, found, { member, before, isBootstrapped }) => [
    ...unrestrictSocket(host, found),
    ...leaveManagedAsPlain({
      dataDirectory: hostPath(host, found.server.dataDirectory),
      configFile: found.facts.configFile && hostPath(host, found.facts.configFile),
    }),
    ...(isBootstrapped
      ? planRestoreServer(hostPath(host, found.server.dataDirectory), before?.settings ?? [], {
          role: found.facts.role,
          hasOwnSlot: hasConfiguredSlot(host, found),
        })
      : []),
    ...(isBootstrapped ? await restorePlainStreaming(host, found, member) : []),
  ],
  create: createCluster,
  isUnused,
  inherit,
  inheritRole,
  arrange,
  repair: admitAgent,
  repairFiles,
  findListenLine,
  hasReplicatedAccess: false,
  applyAllow: endOtherStreams,
  admitsOthers,
  certify: planCertificate,
  makeAccount: makeRole,
  storePassword,
  adopt,
  passwordFor: ({ facts: { passwordFile } }, { user, given, server }) =>
    given ?? ((passwordFile && findPassword(passwordFile, { ...server, database: "replication", user })) || ""),
  admit,
  restrictSocket,
  holdLog,
  tasksAfter: ({ server, facts }, isBootstrapped) => {
    if (facts.role === "primary" && isBootstrapped) {
      const why = "No slot keeps WAL for the replicas any more. To let a replica catch up after downtime, run here";
      return [{ why, lines: ["ALTER SYSTEM SET wal_keep_size = '4GB'; SELECT pg_reload_conf();"], isAdvice: true }];
    }
    const signalFile = join(server.dataDirectory, "standby.signal");
    if (facts.role !== "down" || !isBootstrapped || !existsSync(signalFile)) return [];
    const why =
      "PostgreSQL is down and will start read-only. To start it writable, and only if no other member is the primary, first run";
    return [{ why, lines: [`rm ${signalFile}`] }];
  },
};

function hasConfiguredSlot(host: Host, { server, facts }: FoundServer): boolean {
  const files = readSettingsFiles(hostPath(host, facts.configFile ?? join(server.dataDirectory, "postgresql.conf")));
  return facts.role !== "primary" && Boolean(findSettingValue(files, "primary_slot_name"));
}
