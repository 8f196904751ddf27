/** The comparison on PostgreSQL. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { POSTGRES } from "../../../support/harness/database.ts";
import { openSession } from "../../../support/harness/session.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import type { Answer, Run, Subject } from "../history.ts";
import { Rig, startServer } from "../rig.ts";
import { outwaitIdleTimeout, useLastConnection } from "../server-limits.ts";
import { WireClient } from "./client.ts";
import { generate, probes } from "./generate.ts";
import type { Variable } from "./settings.ts";
import { show, type Step } from "./steps.ts";
import { generateWorkload } from "./workloads.ts";

/** An ANALYZE at a moment of its own would have statements parsed again. */
const CONFIGURATION = "autovacuum = off\njit = off\nlog_min_error_statement = panic\nsynchronous_commit = off\n";
const VACUUM_EVERY = 100;

const FIXTURES = `
  create role clerk; create role app login in role clerk; create role boss login superuser;
  create extension dblink; create extension pg_trgm;
  create table secrets as select 'real' a; grant select on secrets to clerk;
  select setseed(0.5); create table seeded as select random()::text as first; grant select on seeded to public;
  create schema own; create schema tenant; grant all on schema own, tenant to public;
  alter default privileges in schema own, tenant grant all on tables to public;
  alter default privileges in schema own, tenant grant all on sequences to public;
  create procedure tidy() language plpgsql as $$ declare sql text; begin
    for sql in select format('drop %s if exists %s cascade', replace(type, 'type', 'domain'), identity)
      from pg_depend, pg_identify_object(classid, objid, 0)
      where refclassid = 'pg_namespace'::regclass and refobjid in ('own'::regnamespace, 'tenant'::regnamespace) and deptype = 'n'
      order by 1
    loop execute sql; end loop;
  end $$`;

const VARIABLES = `select name, context, vartype, setting, min_val, max_val, enumvals from pg_settings
  where context in ('user', 'superuser') and name !~ '[.]' order by name`;

/** The statistics are read once in a transaction, and the other session may have one open. */
const SESSIONS = "select pg_stat_clear_snapshot(); select 'open' from pg_stat_activity where usename = 'app'";

/** The other session's own settings, whatever a history makes the default. */
const SUPERUSER = {
  user: "postgres",
  database: "postgres",
  search_path: "public",
  client_encoding: "UTF8",
  standard_conforming_strings: "on",
};

export async function startPostgres(stage: Stage, keys: Record<string, unknown> = {}): Promise<Subject<Step>> {
  const server = await startServer(stage, POSTGRES, ({ dataDirectory }) =>
    appendFileSync(join(dataDirectory, "postgresql.conf"), CONFIGURATION),
  );
  const { client } = openSession(server.port);
  await client.connect();
  await client.query(FIXTURES);
  await client.query("create database limited");
  const { rows: variables } = await client.query<Variable>(VARIABLES);
  await client.end();
  const superuser = await WireClient.open(server.port, SUPERUSER);
  const rig = await Rig.start({ database: POSTGRES, server, passwords: ["*:*:*:*:unused"], keys });
  let number = 0;

  async function administer(sql: string): Promise<Answer> {
    const isSystem = sql.startsWith("alter system");
    const answer = await superuser.send(isSystem ? [sql, "select pg_reload_conf()"] : [sql]);
    // The server has told all its processes before it accepts the next connection.
    if (isSystem) await (await WireClient.open(server.port, SUPERUSER)).end();
    return "value" in answer ? { value: "" } : answer;
  }

  async function open(port: number, given: Step[]): Promise<Run<Step>> {
    if (port === server.port && ++number % VACUUM_EVERY === 0) await administer("vacuum");
    const numbered = <T>(data: T): T => JSON.parse(JSON.stringify(data).replaceAll("#", `${number}`)) as T;
    const history = numbered(given);
    for (const { before } of history) if (before) await administer(before);
    const login = Object.fromEntries(history.flatMap((step) => Object.entries(step.login ?? {})));
    const logIn = () => WireClient.open(port, { user: "app", database: "postgres", ...login });
    const session = await logIn();
    const used = history.flatMap(({ uses }) => uses ?? []);
    return {
      take: async (step) => {
        const { send, other, observe, meets } = numbered(step);
        if (observe) return superuser.send([observe]);
        if (meets === "connection limit") return useLastConnection(rig, async () => tryOut(await logIn()));
        if (meets === "idle timeout") {
          await session.send(["set idle_session_timeout = '1s'"]);
          return outwaitIdleTimeout(rig, async () => JSON.stringify(await superuser.send([SESSIONS])).includes("open"));
        }
        const own = send && (await session.send(send));
        const others = other === undefined ? undefined : await administer(other);
        if (given.includes(step)) for (const describe of used) await session.send([{ describe }]);
        return own ?? others ?? { value: "" };
      },
      get isInTransaction() {
        return session.isInTransaction;
      },
      end: async () => {
        await session.end();
        for (const { undo } of history.toReversed()) if (undo) await administer(undo);
        const tidied = await administer("call tidy()");
        if (!("value" in tidied)) throw new Error(`objects are left: ${JSON.stringify(tidied)}`);
      },
    };
  }

  return {
    server,
    rig,
    generate: (random) => generate(random, variables),
    generateWorkload,
    probes,
    open,
    isListed,
    show,
    close: async () => {
      await superuser.end();
      await rig.close();
    },
  };
}

async function tryOut(client: WireClient): Promise<boolean> {
  const answer = await client.send(["select 1"]);
  await client.end();
  return "value" in answer;
}

function isListed({ send: [first] = [] }: Step, error: string): boolean {
  if (typeof first === "object") return "execute" in first && first.execute === "" && error === "26000";
  if (first?.includes("pg_temp.")) return error === "3F000";
  if (first?.startsWith("show app.")) return error === "42704";
  return /^select (?:currval|lastval)/.test(first ?? "") && error === "55000";
}
