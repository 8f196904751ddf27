/** From a restored backup to a server that is checked, or left to the operator. */
import { join } from "node:path";
import * as z from "zod";
import type { Advice } from "#shared/domain/recovery.ts";
import { shellWord } from "../../../os/shell-words.ts";
import type { Recovered, RecoverySource, RecoveryWork } from "../../recovery-driver.ts";
import { checkAll } from "./check.ts";
import { originalSettings, PRIVATE_FILES, separate } from "./prepare.ts";
import { Replay, type Route } from "./replay.ts";
import { type Login, PORT, PrivateServer, type Programs } from "./server.ts";

/** The server's buffers, and as much again for its processes. */
export function memoryFor(isScratch: boolean): number {
  return (isScratch ? 128 : 256) * 1_024 * 1_024;
}

const zFacts = z.object({ user: z.string(), database: z.string(), subscriptions: z.number(), prepared: z.number() });

/** `routeOf` gets the settings of the server that was backed up. */
export async function recoverCopy(
  source: RecoverySource,
  work: RecoveryWork,
  { programs, routeOf }: { programs: Programs; routeOf: (settings: ReadonlyMap<string, string>) => Route },
): Promise<Recovered> {
  const server = new PrivateServer(work, programs);
  const settings = originalSettings(source, work.place.dataDirectory);
  const route = routeOf(settings);
  await separate(server);
  work.onProgress({ step: "replaying", detail: "" });
  const control = await server.control();
  const geometry = {
    segmentBytes: Number(control("Bytes per WAL segment")),
    pageBytes: Number(control("WAL block size")),
  };
  const lastTransaction = await new Replay(server, route, geometry).run(settings);
  const { subscriptions, prepared, ...login } = await disconnect(server, source.user ?? "postgres");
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
      if (prepared > 0)
        work.job.warn(`prepared transactions are open (${prepared}), and hold their locks: see pg_prepared_xacts`);
      return { socket: join(work.place.socketDirectory, `.s.PGSQL.${PORT}`), advice: adviceFor(server, login, source) };
    },
  };
}

/** Disables subscriptions for good, and finds a superuser: on a spare host nobody may know its name. */
async function disconnect(server: PrivateServer, preferred: string): Promise<z.infer<typeof zFacts>> {
  const facts = `json_build_object(
    'user', (SELECT rolname FROM pg_authid WHERE rolsuper AND rolcanlogin
      ORDER BY encode(convert_to(rolname::text, 'UTF8'), 'hex') = '${Buffer.from(preferred).toString("hex")}' DESC, oid LIMIT 1),
    'database', (SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2
      ORDER BY datname = 'postgres' DESC, oid LIMIT 1),
    'subscriptions', (SELECT count(*) FROM pg_subscription WHERE subenabled), 'prepared', (SELECT count(*) FROM pg_prepared_xacts))`;
  const output = await server.alone([
    `SELECT encode(convert_to(${facts.replaceAll("\n", " ")}::text, 'UTF8'), 'hex') AS facts`,
    "UPDATE pg_subscription SET subenabled = false WHERE subenabled",
    ...(server.work.isScratch
      ? ["UPDATE pg_database SET datallowconn = true WHERE NOT datallowconn AND datname <> 'template0'"]
      : []),
  ]);
  return zFacts.parse(JSON.parse(Buffer.from(/facts = "(\w+)"/.exec(output)?.[1] ?? "", "hex").toString()));
}

function adviceFor(server: PrivateServer, { user, database }: Login, { runAs }: RecoverySource): Advice {
  const { directory, dataDirectory, socketDirectory, logFile } = server.work.place;
  const line = (...words: string[]) => words.map(shellWord).join(" ");
  const client = (name: string) => line(server.program(name), "-h", socketDirectory, "-p", String(PORT), "-U", user);
  const account = runAs ? ["runuser", "-u", runAs.name ?? String(runAs.uid), "--"] : [];
  const control = (...words: string[]) => line(...account, server.program("pg_ctl"), "-D", dataDirectory, ...words);
  const dump = shellWord(join(directory, "table.dump"));
  return {
    connect: [`${client("psql")} -d ${shellWord(database)}`],
    copyTable: [
      `DATABASE=${shellWord(database)} TABLE=public.orders LIVE=${shellWord(`port=5432 user=${user}`)}`,
      `${client("pg_dump")} -d "$DATABASE" -t "$TABLE" -Fc -f ${dump} &&`,
      `  PGDATABASE="$DATABASE" ${line(...account, server.program("pg_restore"))} --single-transaction -d "$LIVE" <${dump}`,
    ],
    stop: [control("stop")],
    start: [control("-l", logFile, "start")],
    newDataservice: [control("stop"), line("rm", ...PRIVATE_FILES.map((name) => join(dataDirectory, name)))],
  };
}
