/** Episodes about prepared statements. */
import { MEANINGS, setting } from "./settings.ts";
import { bound, quoted, type Request, type Step } from "./steps.ts";
import { type Draw, inSomeTransaction } from "./ways.ts";

function preparing({ random, id }: Draw, sql: string, values: string[] = []): Step & { uses: string } {
  const name = `p${id}`;
  const prepare = `prepare ${name} as ${sql}`;
  const request = random.pick<Request>([
    ...Array.from({ length: 5 }, () => ({ parse: sql, as: name })),
    prepare,
    `/* first */ ${prepare};`,
    `do $d$ begin execute ${quoted(prepare)}; end $d$`,
    random.pick([`${prepare}; prepare other${id} as select 2`, `select 1; ${prepare}`, prepare]),
  ]);
  const use = { execute: name, with: values };
  const send = random.chance(0.5) ? [request] : [request, use];
  return { ...inSomeTransaction(random, { send }), probes: [[{ describe: name }, use]], uses: name };
}

const LITERALS: [string, string][] = [
  ["DateStyle", "select extract(doy from '01/02/03'::date)"],
  ["TimeZone", "select extract(epoch from timestamptz '2020-01-02 03:04')"],
  ["TimeZone", "select extract(epoch from $t$2020-01-02$t$::timestamptz)"],
  ["IntervalStyle", "select extract(epoch from interval '-1 2:03:04')"],
  ["timezone_abbreviations", "select extract(epoch from timestamptz '2020-01-02 03:04 IST')"],
  ["standard_conforming_strings", String.raw`select length('a\tb')`],
  ["transform_null_equals", "select 1 = null"],
  ["array_nulls", "select ('{NULL}'::text[])[1] is null"],
  ["client_encoding", "select length('grüße'), 'ü'"],
];

/** The value of a literal depends on a setting at the time when it is parsed. */
export function literals(draw: Draw): Step[] {
  const { random, id } = draw;
  const [name, sql] = random.pick(LITERALS);
  const value = random.pick(MEANINGS[name] ?? ["LATIN1"]);
  const [prepared, set] = [preparing(draw, sql), setting(draw, name, value)];
  const local = `set local ${name} = '${value}'`;
  const { uses } = prepared;
  return random.pick<Step[]>([
    [prepared, set],
    [set, prepared],
    [set, prepared, { send: [`reset ${name}`] }],
    [{ ...prepared, send: ["begin", local, { parse: sql, as: uses }, "commit"] }],
    [{ ...prepared, send: [...bound(local), { parse: sql, as: uses }] }],
    [{ ...prepared, send: [`do $d$ begin ${local}; execute ${quoted(`prepare ${uses} as ${sql}`)}; end $d$`] }],
    [prepared, { other: `alter system set ${name} = '${value}'`, undo: `alter system reset ${name}` }],
    // PL/pgSQL prepares a function's statements at their first use.
    [
      {
        before: `create function own.l${id}() returns text language plpgsql as $f$ begin return (${sql.replace(", 'ü'", "")}); end $f$`,
        send: [`select own.l${id}()`, `set ${name} = '${value}'`],
        probes: [[`select own.l${id}()`]],
      },
    ].filter(() => name === "DateStyle" || name === "TimeZone"),
  ]);
}

export function moments(draw: Draw): Step[] {
  const name = `app.t${draw.id}`;
  const step = preparing(draw, `select extract(epoch from 'now'::timestamptz) <= current_setting('${name}')::numeric`);
  const note = `select set_config('${name}', extract(epoch from clock_timestamp())::text, false) is null`;
  return [{ ...step, send: [...(step.send ?? []).slice(0, 2).filter(isPreparation), note] }];
}

function isPreparation(request: Request): boolean {
  return typeof request === "string" ? request.includes("prepare") : "parse" in request;
}

/** What a statement names is changed after it was prepared. */
export function migrations(draw: Draw): Step[] {
  const { random, id } = draw;
  const table = `own.m${id}`;
  const [sql, ...values] = random.pick([
    [`select * from ${table}`],
    [`select n from ${table} where n = $1`, "1"],
    [`insert into ${table} values ($1)`, "2"],
    [`update ${table} set n = $1 returning *`, "3"],
    [`delete from ${table} where a = 'none'`],
  ]);
  const change = random.pick<Step>([
    { other: `alter table ${table} add column b int` },
    { other: `alter table ${table} alter n type numeric` },
    { other: `alter table ${table} rename a to c` },
    { other: `alter table ${table} rename to old${id}; create table ${table} as select 7 n, 'new' a` },
    { other: `drop table ${table}` },
    { other: `revoke all on ${table} from public` },
    { other: `create index on ${table} (n); analyze ${table}` },
    { other: "revoke usage on schema own from public", undo: "grant usage on schema own to public" },
    { send: [random.pick([`deallocate p${id}`, "deallocate all", "discard plans", { close: `p${id}` }])] },
    { send: [`prepare p${id} as select 'twice'`] },
  ]);
  const step = preparing(draw, sql, values);
  const before = `create table ${table} as select 1 n, 'one' a`;
  return [{ ...step, before, probes: [...(step.probes ?? []), [`table ${table}`]] }, change];
}

/** A name of a statement comes to mean another object. */
export function shadows(draw: Draw): Step[] {
  const { random, id } = draw;
  const [table, name] = [`s${id}`, `sf${id}`];
  const sql = random.pick([`table ${table}`, `insert into ${table} values ('added')`, `select ${name}(1)`]);
  const make = (schema: string, type: string): string =>
    `create table ${schema}.${table} as select '${schema}' a;
     create function ${schema}.${name}(${type}) returns text language plpgsql as $f$ begin return '${schema}'; end $f$`;
  const step = preparing(draw, sql);
  const isEarly = random.chance(0.4);
  return [
    {
      ...step,
      login: { search_path: "tenant, own" },
      before: `${make("own", "numeric")}; ${isEarly ? make("tenant", "int") : ""}`,
      probes: [...(step.probes ?? []), [`table own.${table}`]],
    },
    isEarly
      ? { send: [`set search_path = ${random.pick(["own", "own, tenant", "public"])}`] }
      : { other: make("tenant", "int") },
  ];
}

export function unnamed({ random, id }: Draw): Step[] {
  const parse = (sql: string): Request => ({ parse: sql, as: "" });
  const send = random.pick<Request[]>([
    [parse("select $1::int + 1"), { describe: "" }],
    bound("select $1::int + 2", "1"),
    [parse("select $1::int + 3"), { close: "" }],
    [parse("select $1::int + 4"), { execute: "missing", with: [] }, parse("select $1::int + 5")],
    [parse(`select $1::int from own.u${id}`)],
    [
      { parse: "set datestyle = 'ISO, DMY'", as: `p${id}` },
      parse("select $1::int + extract(doy from '01/02/03'::date)"),
      { execute: `p${id}`, with: [] },
    ],
  ]);
  return [{ send }, ...(random.chance(0.3) ? [{ other: `create table own.u${id} as select 1` }] : [])];
}
