/** Episodes about settings: the server's own, custom ones, their defaults, and roles. */
import type { Random } from "../../../sim/simulator/random.ts";
import { bound, quoted, type Step } from "./steps.ts";
import { type Draw, inSomeTransaction, inSomeWay } from "./ways.ts";

/** A row of `pg_settings`. */
export interface Variable {
  name: string;
  context: string;
  vartype: string;
  setting: string;
  min_val: string | null;
  max_val: string | null;
  enumvals: string[] | null;
}

/** Values of the settings that decide what a statement means. */
export const MEANINGS: Record<string, string[]> = {
  DateStyle: ["ISO, DMY", "German", "SQL, YMD"],
  TimeZone: ["Asia/Tokyo", "America/Lima", "-3.5"],
  IntervalStyle: ["sql_standard", "iso_8601"],
  timezone_abbreviations: ["India", "Australia"],
  standard_conforming_strings: ["off"],
  transform_null_equals: ["on"],
  array_nulls: ["off"],
  search_path: ["own, public", "tenant, public", "pg_catalog"],
  bytea_output: ["escape"],
  extra_float_digits: ["-3"],
};

const TEXTS: Record<string, string[]> = {
  ...MEANINGS,
  client_encoding: ["LATIN1", "SQL_ASCII", "WIN1251"],
  application_name: ["it's \\ me", ""],
  default_text_search_config: ["pg_catalog.german"],
  dynamic_library_path: ["$libdir:/nowhere"],
  default_tablespace: ["pg_default"],
  temp_tablespaces: ["pg_default"],
};

function valueOf(random: Random, variable: Variable): string {
  const { name, vartype, setting: now, min_val, max_val, enumvals } = variable;
  if (TEXTS[name]) return random.pick(TEXTS[name]);
  if (enumvals) return random.pick(enumvals);
  if (vartype === "bool") return now === "on" ? "off" : "on";
  if (vartype === "string") return name.startsWith("lc_") ? "POSIX" : now;
  // No timeout may expire.
  const wanted = Number(now) > 0 ? Number(now) * 2 + (vartype === "real" ? 0.125 : 1) : 600_000;
  return `${Math.max(Number(min_val), Math.min(Number(max_val), wanted))}`;
}

export function setting(draw: Draw, name: string, value: string): Step {
  const { random } = draw;
  const [text, isLocal] = [quoted(value), random.chance(0.15)];
  if (random.chance(0.15))
    return inSomeTransaction(random, { send: bound("select set_config($1, $2, $3)", name, value, `${isLocal}`) });
  if (random.chance(0.03)) return { send: [{ call: 2_078, with: [name, value, "false"] }] };
  const identifier = random.pick([name, name.toUpperCase(), `"${name}"`]);
  const sql = random.pick([
    `set ${isLocal ? "local " : random.pick(["", "session "])}${identifier} to ${name === "search_path" ? value : text}`,
    `select set_config('${name}', ${text}, ${isLocal})`,
    `select pg_catalog.set_config(cast($n$${name}$n$ as text), ${text}, ${isLocal})`,
  ]);
  return inSomeWay(draw, sql);
}

function resetting(random: Random, name: string): Step[] {
  const sql = random.pick([`reset ${name}`, `set ${name} to default`, "reset all", "discard all"]);
  return random.chance(0.2) ? [inSomeTransaction(random, { send: [sql] })] : [];
}

export function builtIn(draw: Draw, variables: Variable[]): Step[] {
  const { random } = draw;
  const variable = random.pick(random.chance(0.3) ? variables.filter(({ name }) => TEXTS[name]) : variables);
  const [{ name, context }, value] = [variable, valueOf(random, variable)];
  const update = `update pg_settings set setting = ${quoted(value)} where name = '${name}'`;
  const step = random.chance(0.1) ? { send: [update] } : setting(draw, name, value);
  const login = {
    ...(context === "superuser" && random.chance(0.8) && { user: "boss" }),
    ...(context === "user" && random.chance(0.1) && { [name]: valueOf(random, variable) }),
  };
  return [{ ...step, login }, ...resetting(random, name)];
}

/** Something that reads the setting, and is not used before the end. */
function reader({ random, id }: Draw, name: string): Step {
  const read = `current_setting('${name}', true)`;
  const table = `own.r${id}`;
  return random.pick<Step>([
    {},
    { probes: [[`show ${name}`]] },
    { probes: [bound("select current_setting($1, true)", name)] },
    { before: `create view ${table} as select ${read}`, probes: [[`table ${table}`]] },
    { before: `create function ${table}() returns text return ${read}`, probes: [[`select ${table}()`]] },
    {
      before: `create table ${table} (a text default ${read})`,
      probes: [[`insert into ${table} default values returning a`]],
    },
    {
      before: `create table ${table} as select 'another tenant' a; alter table ${table} enable row level security;
        create policy p on ${table} using (a = coalesce(${read}, a))`,
      probes: [[`table ${table}`]],
    },
  ]);
}

function withReader(draw: Draw, name: string, step: Step): Step {
  const { before, probes = [] } = reader(draw, name);
  return { ...step, names: [name], probes, before: [step.before, before].filter(Boolean).join("; ") };
}

export function custom(draw: Draw): Step[] {
  const { random, id } = draw;
  const name = `app.${random.pick(["n", "n", "n", "a.b", "grüße"])}${id}`;
  const value = random.pick([`v${id}`, `v${id}`, "", "Müller's \\ %"]);
  const step = random.chance(0.8)
    ? setting(draw, name, value)
    : random.pick<Step>([
        { send: [`reset ${name}`] },
        { login: { options: `-c ${name}=start` }, send: ["select 1"] },
        {
          before: `create function own.f${id}() returns int language sql set ${name} = 'inside' as 'select 1'`,
          send: [`select own.f${id}()`],
        },
      ]);
  const changes = [
    `drop routine own.f${id} cascade`,
    `create or replace function own.f${id}() returns void language sql as ''`,
    `alter routine own.f${id} rename to g${id}`,
  ];
  const later = step.before?.includes(`own.f${id}`) && random.chance(0.3) ? [{ other: random.pick(changes) }] : [];
  // Without a move between the call and the change, nobody has seen the function.
  const steps = later[0] && random.chance(0.5) ? [{ ...step, ...later[0] }] : [step, ...later];
  return [withReader(draw, name, steps[0] ?? step), ...steps.slice(1), ...resetting(random, name)];
}

/** The name of the setting stands nowhere in one piece, or not where it is set. */
export function computed(draw: Draw): Step[] {
  const { random, id } = draw;
  const [name, isLocal] = [`app.n${id}`, random.chance(0.4)];
  const local = isLocal ? "local " : "";
  const setter = (body: string): Step => ({
    before: `create function own.f${id}(k text) returns void language plpgsql as $f$ begin ${body}; end $f$`,
    send: [random.chance(0.8) ? `select own.f${id}('n${id}')` : "select 1"],
  });
  const step = random.pick<Step>([
    inSomeWay(draw, `select set_config('app.' || 'n${id}', 'v', ${isLocal})`),
    inSomeWay(draw, `select set_config(concat_ws('.', 'app', 'n${id}'), 'v', ${isLocal})`),
    { send: bound(`select set_config('app.' || $1, 'v', ${isLocal})`, `n${id}`) },
    { send: bound(`select set_config(key, value, ${isLocal}) from json_each_text($1)`, `{"${name}": "v"}`) },
    { send: [`prepare w${id} as select set_config($1, 'v', ${isLocal})`, `execute w${id}('${name}')`] },
    setter(`perform set_config('app.' || k, 'v', ${isLocal})`),
    setter(`execute format('set ${local}app.%I = 1', k)`),
    setter(`execute 'set ${local}' || 'app.' || k || ' = 1'`),
    {
      before: `create function own.f${id}(q text) returns void language plpgsql as 'begin execute q; end'`,
      send: bound(`select own.f${id}($1)`, `set ${local}${name} = 1`),
    },
    {
      before: `create table own.t${id} (n int); create function own.f${id}() returns trigger language plpgsql as
        $f$ begin perform set_config(tg_argv[0], 'v', ${isLocal}); return new; end $f$;
        create trigger fires before insert on own.t${id} for each row execute function own.f${id}('${name}')`,
      send: [`insert into own.t${id} values (1)`],
    },
  ]);
  // The manual lists that nothing is seen of a name that is neither set nor read in any text.
  if (step.before?.includes("execute q") || random.chance(0.75)) return [withReader(draw, name, step)];
  const getter = `create function own.r${id}(k text) returns text return current_setting('app.' || k, true)`;
  return random.pick<Step[]>([
    [{ ...step, before: `${step.before ?? ""}; ${getter}`, probes: [[`select own.r${id}('n${id}')`]] }],
    [{ ...step, probes: [[`select current_setting('app.' || 'n${id}', true)`]] }],
  ]);
}

/** A default is set before the login or after it, and perhaps changed or removed. */
export function defaults(draw: Draw): Step[] {
  const { random, id } = draw;
  const builtIns = Object.entries({ ...MEANINGS, work_mem: ["7MB", "9MB"], role: ["clerk"] });
  const [name, values] = random.chance(0.4) ? [`app.n${id}`, [`a${id}`, `b${id}`]] : random.pick(builtIns);
  const isCustom = name.includes(".");
  const scopes = ["role app", "database postgres", "role app in database postgres", "role all"];
  const scope = random.pick(isCustom || name === "role" ? scopes : [...scopes, "system", "system"]);
  const set = () => `alter ${scope} set ${name} = ${quoted(random.pick(values))}`;
  const undo = `alter ${scope} reset ${name}`;
  const own = random.chance(0.3) ? setting(draw, name, isCustom ? "own" : random.pick(values)) : { send: ["select 1"] };
  const change = random.pick<Step>([{}, { other: set() }, { other: undo }]);
  const changed = random.chance(0.6) ? { before: set(), undo, ...change } : { other: set(), undo };
  return random.shuffled([isCustom ? withReader(draw, name, own) : own, changed]);
}

export function roles(draw: Draw): Step[] {
  const { random } = draw;
  const step = random.pick<Step>([
    inSomeWay(draw, "set role clerk"),
    setting(draw, "role", random.pick(["clerk", "none"])),
    { login: { options: "-c role=clerk" }, send: [random.pick(["set role none", "select 1"])] },
    { ...inSomeWay(draw, "set session authorization app"), login: { user: "boss" } },
    { login: { user: "boss" }, send: ["set session authorization app; set role clerk"] },
    { login: { user: "boss" }, send: ["set dynamic_library_path = '$libdir:/hidden'; set role clerk"] },
  ]);
  const change = random.pick<Step>([
    { other: "revoke clerk from app", undo: "grant clerk to app" },
    { other: "alter role app nologin", undo: "alter role app login" },
    { other: "alter role app superuser", undo: "alter role app nosuperuser" },
    { other: "alter role boss nosuperuser", undo: "alter role boss superuser" },
    { other: "revoke select on secrets from clerk", undo: "grant select on secrets to clerk" },
    {
      other: "revoke connect on database postgres from public",
      undo: "grant connect on database postgres to public",
    },
    {
      other: "alter role clerk rename to former; create role clerk role app",
      undo: "do 'begin if to_regrole(''former'') is not null then drop role clerk; alter role former rename to clerk; end if; end'",
    },
  ]);
  return [{ ...step, probes: [["table public.secrets"]] }, ...(random.chance(0.4) ? [change] : [])];
}

/** A setting of a library that is loaded at its first use. */
export function ofLibrary(draw: Draw): Step[] {
  const step = draw.random.pick([
    setting(draw, "pg_trgm.similarity_threshold", draw.random.pick(["0.75", "0.6666666"])),
    inSomeWay(draw, draw.random.pick(["select public.set_limit(0.5)", "select public.set_limit(2 / 3.0)"])),
  ]);
  return [{ ...step, probes: [["select public.show_limit()"]] }];
}
