/** Turns a restored backup into a recovered server, which is then either checked or left running for the operator. */
import { join } from "node:path";
import * as z from "zod";
import { runScript } from "../../../os/job.ts";
import type { RecoveredServer, RecoverySource, RecoveryWork } from "../../recovery/driver.ts";
import { buildPostgresAdvice } from "./advice.ts";
import { checkAllDatabases } from "./check.ts";
import { REPLAY_DIRECTORY } from "./fetch.ts";
import { originalSettings, isolateDataDirectory, TABLESPACES } from "./prepare.ts";
import { WalReplay, type ReplayRoute } from "./replay.ts";
import { RECOVERY_PORT, PostgresRecoveryServer, type PostgresPrograms } from "./server.ts";

/** The memory for the server's shared buffers, plus the same amount for its processes. */
export function estimateMemory(isScratch: boolean): number {
  return (isScratch ? 128 : 256) * 1_024 * 1_024;
}

const zFacts = z.object({
  user: z.string(),
  database: z.string(),
  subscriptions: z.number(),
  prepared: z.number(),
  invalid: z.array(z.string()),
});

interface RestoreSteps {
  /** Restores the backup into the empty data directory. */
  copy: () => Promise<PostgresPrograms>;
  /** Plans the replay, given the settings of the server that was backed up. */
  planRoute: (settings: ReadonlyMap<string, string>) => ReplayRoute;
}

export async function recoverCopy(
  source: RecoverySource,
  work: RecoveryWork,
  steps: RestoreSteps,
): Promise<RecoveredServer> {
  const { server, lastTransaction, facts } = await replayUndamaged(source, work, steps);
  const { subscriptions, prepared, invalid, ...login } = facts;
  return {
    lastTransaction,
    check: async () => {
      const ended = await server.start();
      if (ended !== null) throw new Error(`the recovered server does not start: ${ended}`);
      return checkAllDatabases(server, login);
    },
    keep: async () => {
      await server.startDetached();
      if ((await server.query(login, "SELECT pg_is_in_recovery()")).trim() !== "f")
        throw new Error("the server is still in recovery");
      if (subscriptions > 0)
        work.job.warn(
          `subscriptions were disabled (${subscriptions}), because they would consume the slots of the dataservice's subscriptions`,
        );
      for (const name of invalid)
        work.job.warn(
          `database ${name} is invalid, because its DROP DATABASE had begun: recover it to an earlier time`,
        );
      if (prepared > 0)
        work.job.warn(`prepared transactions are open (${prepared}), and hold their locks: see pg_prepared_xacts`);
      return {
        socket: join(work.paths.socketDirectory, `.s.PGSQL.${RECOVERY_PORT}`),
        advice: await buildPostgresAdvice(server, login, source),
      };
    },
  };
}

/**
 * Replays the archive, and does so again if the first replay stopped in the middle of a DROP DATABASE. A replay to a
 * time stops at the first commit after that time, but DROP DATABASE marks the database as invalid and deletes its files
 * before it commits. That cannot be undone, so the second replay stops before the drop.
 */
async function replayUndamaged(source: RecoverySource, work: RecoveryWork, steps: RestoreSteps) {
  const first = await replayCopy(source, work, steps, null);
  const { beginLsn, hasDeleted } = first.unfinishedDrop;
  if (beginLsn === null || !(hasDeleted || first.facts.invalid.length > 0)) return first;
  work.onProgress({ step: "copying", detail: "again, to stop before a DROP DATABASE" });
  const script = `cd "$1" && rm -rf original ${TABLESPACES} ${REPLAY_DIRECTORY} && find data -mindepth 1 -delete`;
  await runScript(work.job, script, [work.paths.directory]);
  return replayCopy(source, work, steps, beginLsn);
}

async function replayCopy(
  source: RecoverySource,
  work: RecoveryWork,
  { copy, planRoute }: RestoreSteps,
  beforeLsn: string | null,
) {
  const server = new PostgresRecoveryServer(work, await copy());
  const settings = originalSettings(source, work.paths.dataDirectory);
  const route = planRoute(settings);
  await isolateDataDirectory(server);
  work.onProgress({ step: "replaying", detail: "" });
  const control = await server.readControlData();
  const geometry = {
    segmentBytes: Number(control("Bytes per WAL segment")),
    pageBytes: Number(control("WAL block size")),
  };
  const end = await new WalReplay(server, route, geometry).run(settings, beforeLsn);
  return { server, ...end, facts: await inspectAndDisconnect(server, source.user ?? "postgres") };
}

/**
 * Disables subscriptions permanently, and returns facts about the recovered server. These include a superuser to log in
 * as, because a host without an agent may not know the name of one.
 */
async function inspectAndDisconnect(
  server: PostgresRecoveryServer,
  preferred: string,
): Promise<z.infer<typeof zFacts>> {
  const facts = `json_build_object(
    'user', (SELECT rolname FROM pg_authid WHERE rolsuper AND rolcanlogin
      ORDER BY encode(convert_to(rolname::text, 'UTF8'), 'hex') = '${Buffer.from(preferred).toString("hex")}' DESC, oid LIMIT 1),
    'database', (SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2
      ORDER BY datname = 'postgres' DESC, oid LIMIT 1),
    'subscriptions', (SELECT count(*) FROM pg_subscription WHERE subenabled), 'prepared', (SELECT count(*) FROM pg_prepared_xacts),
    'invalid', ARRAY(SELECT datname FROM pg_database WHERE datconnlimit = -2))`;
  const output = await server.runSingleUser([
    `SELECT encode(convert_to(${facts.replaceAll("\n", " ")}::text, 'UTF8'), 'hex') AS facts`,
    "UPDATE pg_subscription SET subenabled = false WHERE subenabled",
    ...(server.work.isScratch
      ? ["UPDATE pg_database SET datallowconn = true WHERE NOT datallowconn AND datname <> 'template0'"]
      : []),
  ]);
  return zFacts.parse(JSON.parse(Buffer.from(/facts = "(\w+)"/.exec(output)?.[1] ?? "", "hex").toString()));
}
