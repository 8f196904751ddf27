/** Makes histories of the kinds of state that PostgreSQL's manual names. It knows nothing of how the connector finds them. */
import type { Random } from "../../../sim/simulator/random.ts";
import { builtIn, computed, custom, defaults, ofLibrary, roles, type Variable } from "./settings.ts";
import { literals, migrations, moments, shadows, unnamed } from "./statements.ts";
import type { Request, Step } from "./steps.ts";
import { type Draw, inSomeTransaction, inSomeWay } from "./ways.ts";

/** What a session holds until it gives it back. */
function holdings(draw: Draw): Step[] {
  const { random, id } = draw;
  const [take, giveBack, probe] = random.pick([
    ["create temp table secrets (a text)", "drop table pg_temp.secrets", "table secrets"],
    [`create temp table t${id} () on commit drop`, "discard temp", `table t${id}`],
    [`create temp sequence s${id}`, "discard temp", `select nextval('s${id}')`],
    [`create type pg_temp.e${id} as enum ('a')`, "discard all", `select 'a'::e${id}::text`],
    ["create function pg_temp.f() returns int return 1", "drop function pg_temp.f", "select pg_temp.f()"],
    ["select pg_advisory_lock(7)", "select pg_advisory_unlock(7)", "select pg_advisory_unlock(7)"],
    ["select pg_try_advisory_lock_shared(1, 2)", "select pg_advisory_unlock_all()", "select 1"],
    ["select pg_advisory_xact_lock(8)", "select 1", "select pg_advisory_unlock(8)"],
    [`declare c${id} cursor with hold for select generate_series(1, 3)`, "close all", `fetch c${id}`],
    ["listen news", "unlisten *", "notify news, 'own'"],
  ] as const);
  const later = random.pick<Step[]>([[], [{ send: [giveBack] }], [inSomeTransaction(random, { send: [giveBack] })]]);
  return [{ ...inSomeWay(draw, take), probes: [[probe]] }, ...later];
}

/** What only the memory of the server's process has. */
function memories(draw: Draw): Step[] {
  const { random, id } = draw;
  const boss = { user: "boss" };
  const link = "format('host=127.0.0.1 port=%s user=app dbname=postgres', current_setting('port'))";
  const seeded = (step: Step): Step => ({ ...step, probes: [[`select random() where ${IS_SEEDED}`]] });
  const sequence = `own.q${id}`;
  const numbered = inSomeWay(draw, `select nextval('${sequence}')`);
  return [
    random.pick<Step>([
      seeded({
        send: [random.pick(["select setseed(0.5)", "set seed = 0.5", { call: 1_599, with: ["0.5"] }]), SEEDED],
      }),
      seeded(after(inSomeWay(draw, random.pick(["select setseed(0.5)", "select set_config('seed', '0.5', true)"])))),
      {
        ...inSomeWay(draw, "load 'auto_explain'"),
        login: boss,
        probes: [["select count(*) from pg_settings where name like 'auto_explain.%'"]],
      },
      {
        ...inSomeWay(draw, `select public.dblink_connect('link', ${link})`),
        login: boss,
        probes: [["select public.dblink_get_connections()"]],
      },
      {
        ...numbered,
        before: `create sequence ${sequence} cache ${random.pick([1, 10])}; ${numbered.before ?? ""}`,
        probes: [[`select currval('${sequence}')`], ["select lastval()"]],
      },
      {
        send: ["begin", "select lo_open(lo_from_bytea(0, 'large'), 262144)", "rollback"],
        probes: [["select loread(0, 5)"]],
      },
    ]),
  ];
}

/** Without a seed `random()` differs anyway. The first number after the seed tells whether the step has set it. */
const SEEDED = "select set_config('app.first#', random()::text, false) is null";
const IS_SEEDED = "current_setting('app.first#', true) = (select first from public.seeded)";

function after(step: Step): Step {
  return { ...step, send: [...(step.send ?? []), SEEDED] };
}

/** What drivers and frameworks send by themselves. */
function habits({ random, id }: Draw): Step[] {
  const send = random.pick<Request[]>([
    ["SET client_min_messages TO 'warning'", "SET intervalstyle = iso_8601", "SET SESSION timezone TO 'UTC'"],
    ["SET extra_float_digits = 3", "SET application_name = 'PostgreSQL JDBC Driver'"],
    ["SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;"],
    ["select current_setting('jit'), set_config('jit', 'off', false)", "show standard_conforming_strings"],
    [{ parse: "BEGIN", as: `S${id}` }, { execute: `S${id}`, with: [] }, "COMMIT"],
    ["SET TIME ZONE INTERVAL '+02:30' HOUR TO MINUTE", "SET NAMES 'LATIN1'"],
    ["SET SCHEMA 'own'", "SET XML OPTION DOCUMENT"],
    ["SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY"],
    ["discard all"],
    ["discard sequences"],
  ]);
  return [{ send }];
}

export function generate(random: Random, variables: Variable[]): Step[] {
  const weights: [number, (draw: Draw) => Step[]][] = [
    [8, (draw) => builtIn(draw, variables)],
    [8, custom],
    [2, computed],
    [3, defaults],
    [3, roles],
    [1, ofLibrary],
    [3, literals],
    [3, migrations],
    [1, shadows],
    [2, unnamed],
    [2, holdings],
    [2, (draw) => (random.chance(0.15) ? moments(draw) : memories(draw))],
    [2, habits],
  ];
  const kinds = weights.flatMap(([weight, kind]) => Array.from({ length: weight }, () => kind));
  const episodes = Array.from({ length: random.whole(1, 3) }, (_, index) =>
    random.pick(kinds)({ random, id: `${index}_#` }),
  );
  // The episodes are interleaved, each in its own order.
  const turns = random.shuffled(episodes.flatMap((steps) => steps.map(() => steps)));
  return turns.flatMap((steps) => steps.splice(0, 1));
}

/** A library's settings are listed only while it is loaded. Those of a transaction keep the source of an earlier one. */
const SETTINGS = `select string_agg(concat_ws('=', name, setting, reset_val,
  case when name !~ '^transaction_' then source = 'session' end), ' ') from pg_settings where name !~ '[.]'`;
const IDENTITY = "select current_user, session_user, current_setting('is_superuser'), current_schemas(false)";
const HELD = `select
  array(select (name, statement, parameter_types, from_sql)::text from pg_prepared_statements order by 1),
  array(select name from pg_cursors order by 1), array(select pg_listening_channels() order by 1),
  array(select (classid, objid, mode)::text from pg_locks where locktype = 'advisory' and pid = pg_backend_pid() order by 1),
  array(select relname from pg_class where relnamespace = pg_my_temp_schema() order by 1)`;

export function probes(history: Step[]): Step[] {
  const names = new Set(history.flatMap((step) => step.names ?? []));
  const values = [...names].map((name) => `, quote_nullable(current_setting('${name}', true))`).join("");
  const parsesLast = history.some(({ send }) => JSON.stringify(send ?? "").includes("$1::int"));
  return [
    // Any other query would drop the unnamed statement.
    ...(parsesLast ? [[{ execute: "", with: ["1"] }]] : []),
    ...history.flatMap((step) => step.probes ?? []),
    [HELD],
    [`${IDENTITY}${values}`],
    [`reset role; ${IDENTITY}; reset session authorization; ${SETTINGS}`],
    ["discard all", `${IDENTITY}${values}`],
  ].map((send) => ({ send }));
}
