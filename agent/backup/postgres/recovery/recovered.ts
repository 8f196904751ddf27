/** Turns a restored backup into a recovered server, which is then either checked or left running for the operator. */
import { join } from "node:path";
import * as z from "zod";
import { runScript } from "../../../os/job.ts";
import type { Recovered, RecoverySource, RecoveryWork } from "../../recovery/driver.ts";
import { adviceFor } from "./advice.ts";
import { checkAll } from "./check.ts";
import { WORKSHOP } from "./fetch.ts";
import { originalSettings, separate, TABLESPACES } from "./prepare.ts";
import { Replay, type Route } from "./replay.ts";
import { PORT, PrivateServer, type Programs } from "./server.ts";

/** The memory for the server's shared buffers, plus the same amount for its processes. */
export function memoryFor(isScratch: boolean): number {
  return (isScratch ? 128 : 256) * 1_024 * 1_024;
}

const zFacts = z.object({
  user: z.string(),
  database: z.string(),
  subscriptions: z.number(),
  prepared: z.number(),
  invalid: z.array(z.string()),
});

interface Copying {
  /** Restores the backup into the empty data directory. */
  copy: () => Promise<Programs>;
  /** Plans the replay, given the settings of the server that was backed up. */
  routeOf: (settings: ReadonlyMap<string, string>) => Route;
}

export async function recoverCopy(source: RecoverySource, work: RecoveryWork, copying: Copying): Promise<Recovered> {
  const { server, lastTransaction, facts } = await replayUndamaged(source, work, copying);
  const { subscriptions, prepared, invalid, ...login } = facts;
  return {
    lastTransaction,
    check: async () => {
      const ended = await server.start();
      if (ended !== null) throw new Error(`the recovered server does not start: ${ended}`);
      return checkAll(server, login);
    },
    keep: async () => {
      await server.leave();
      if ((await server.ask(login, "SELECT pg_is_in_recovery()")).trim() !== "f")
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
        socket: join(work.place.socketDirectory, `.s.PGSQL.${PORT}`),
        advice: await adviceFor(server, login, source),
      };
    },
  };
}

/**
 * Replays the archive, and does so again if the first replay stopped in the middle of a DROP DATABASE. A replay to a
 * time stops at the first commit after that time, but DROP DATABASE marks the database as invalid and deletes its files
 * before it commits. That cannot be undone, so the second replay stops before the drop.
 */
async function replayUndamaged(source: RecoverySource, work: RecoveryWork, copying: Copying) {
  const first = await replayCopy(source, work, copying, null);
  const { beginLsn, hasDeleted } = first.unfinishedDrop;
  if (beginLsn === null || !(hasDeleted || first.facts.invalid.length > 0)) return first;
  work.onProgress({ step: "copying", detail: "again, to stop before a DROP DATABASE" });
  const script = `cd "$1" && rm -rf original ${TABLESPACES} ${WORKSHOP} && find data -mindepth 1 -delete`;
  await runScript(work.job, script, [work.place.directory]);
  return replayCopy(source, work, copying, beginLsn);
}

async function replayCopy(
  source: RecoverySource,
  work: RecoveryWork,
  { copy, routeOf }: Copying,
  beforeLsn: string | null,
) {
  const server = new PrivateServer(work, await copy());
  const settings = originalSettings(source, work.place.dataDirectory);
  const route = routeOf(settings);
  await separate(server);
  work.onProgress({ step: "replaying", detail: "" });
  const control = await server.control();
  const geometry = {
    segmentBytes: Number(control("Bytes per WAL segment")),
    pageBytes: Number(control("WAL block size")),
  };
  const end = await new Replay(server, route, geometry).run(settings, beforeLsn);
  return { server, ...end, facts: await disconnect(server, source.user ?? "postgres") };
}

/** Disables subscriptions permanently. It also finds a superuser, whose name may be unknown on a spare host. */
async function disconnect(server: PrivateServer, preferred: string): Promise<z.infer<typeof zFacts>> {
  const facts = `json_build_object(
    'user', (SELECT rolname FROM pg_authid WHERE rolsuper AND rolcanlogin
      ORDER BY encode(convert_to(rolname::text, 'UTF8'), 'hex') = '${Buffer.from(preferred).toString("hex")}' DESC, oid LIMIT 1),
    'database', (SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2
      ORDER BY datname = 'postgres' DESC, oid LIMIT 1),
    'subscriptions', (SELECT count(*) FROM pg_subscription WHERE subenabled), 'prepared', (SELECT count(*) FROM pg_prepared_xacts),
    'invalid', ARRAY(SELECT datname FROM pg_database WHERE datconnlimit = -2))`;
  const output = await server.alone([
    `SELECT encode(convert_to(${facts.replaceAll("\n", " ")}::text, 'UTF8'), 'hex') AS facts`,
    "UPDATE pg_subscription SET subenabled = false WHERE subenabled",
    ...(server.work.isScratch
      ? ["UPDATE pg_database SET datallowconn = true WHERE NOT datallowconn AND datname <> 'template0'"]
      : []),
  ]);
  return zFacts.parse(JSON.parse(Buffer.from(/facts = "(\w+)"/.exec(output)?.[1] ?? "", "hex").toString()));
}
