/** The ways in which a session can have a statement run. */
import type { Random } from "../../../sim/simulator/random.ts";
import { bound, quoted, type Request, type Step } from "./steps.ts";

export interface Draw {
  random: Random;
  /** For the names of one episode's objects. */
  id: string;
}

type Way = (sql: string, id: string) => Step;

const inBlock = (sql: string): string => `begin ${sql.replace(/^select /i, "perform ")}; end`;
const plpgsql = (id: string, sql: string, returns = "void"): string =>
  `create function own.f${id}() returns ${returns} language plpgsql as $f$ ${inBlock(sql)} $f$`;
const called = (id: string, before: string): Step => ({ before, send: [`select own.f${id}()`] });
const trigger = (id: string, sql: string, table = `own.t${id}`): string =>
  `${plpgsql(id, `${sql}; return new`, "trigger")};
   create trigger fires before insert on ${table} for each row execute function own.f${id}()`;

const FOR_ALL: Way[] = [
  (sql) => ({ send: [sql] }),
  (sql) => ({ send: [`select 'it''s'; /* and ' then */ ${sql.replace(" ", " -- why\n ")}`] }),
  (sql) => ({ send: bound(sql) }),
  (sql, id) => ({
    send: [
      { parse: sql, as: `w${id}` },
      { execute: `w${id}`, with: [] },
    ],
  }),
  (sql) => ({ send: [`do $d$ ${inBlock(sql)} $d$`] }),
  (sql) => ({ send: [`do ${quoted(inBlock(`execute ${quoted(sql)}`))}`] }),
  (sql, id) => called(id, plpgsql(id, sql)),
  (sql, id) => called(id, `${plpgsql(id, sql)} security definer`),
  (sql, id) => called(id, plpgsql(id, `execute ${quoted(sql)}`)),
  (sql, id) => called(id, `create function own.f${id}() returns void language sql as $f$ ${sql} $f$`),
  (sql, id) => ({ send: [plpgsql(id, sql), `select own.f${id}()`] }),
  (sql, id) => ({
    before: `${plpgsql(id, sql)}; create function own."Outer ${id}"() returns void language sql as 'select own.f${id}()'`,
    send: [`select own."Outer ${id}"()`],
  }),
  (sql, id) => ({
    before: `create procedure own.f${id}() language plpgsql as $f$ ${inBlock(sql)} $f$`,
    send: [`call own.f${id}()`],
  }),
  (sql, id) => ({
    before: `create table own.t${id} (n int); ${trigger(id, sql)}`,
    send: [`insert into own.t${id} values (1)`],
  }),
  (sql, id) => ({
    before: `create table own.t${id} (n int) partition by list (n); create table own.part${id} partition of own.t${id} default;
      ${trigger(id, sql, `own.part${id}`)}; create view own.v${id} as table own.t${id}`,
    send: [`insert into own.v${id} values (1)`],
  }),
];

/** For `select EXPRESSION`. */
const FOR_EXPRESSIONS: Way[] = [
  (value, id) => ({ send: [`prepare w${id} as select ${value}`, `execute w${id}`] }),
  (value, id) => called(id, `create function own.f${id}() returns text begin atomic select (${value})::text; end`),
  (value, id) => called(id, `create function own.f${id}() returns text return (${value})::text`),
  (value, id) =>
    called(id, `create function own.f${id}(a text default (${value})::text) returns text language sql as 'select a'`),
  (value, id) => ({ before: `create view own.v${id} as select (${value})::text`, send: [`table own.v${id}`] }),
  ...[
    (value: string) => `(n int, a text default (${value})::text)`,
    (value: string) => `(n int check ((${value})::text is not null))`,
    (value: string, id: string) =>
      `(n int); create rule also as on insert to own.t${id} do also select (${value})::text`,
    (value: string, id: string) =>
      `(n int); alter table own.t${id} enable row level security; create policy p on own.t${id} with check ((${value})::text is not null)`,
  ].map((table): Way => (value, id) => ({
    before: `create table own.t${id} ${table(value, id)}`,
    send: [`insert into own.t${id} values (1)`],
  })),
  (value, id) => ({
    before: `create domain own.d${id} as int check ((${value})::text is not null)`,
    send: [`select 1::own.d${id}::int`],
  }),
];

export function inSomeWay({ random, id }: Draw, sql: string): Step {
  const expression = /^select (.*)/s.exec(sql)?.[1];
  const step =
    expression !== undefined && random.chance(0.4)
      ? random.pick(FOR_EXPRESSIONS)(expression, id)
      : random.pick(random.chance(0.25) ? FOR_ALL.slice(0, 1) : FOR_ALL)(sql, id);
  return inSomeTransaction(random, step);
}

const TRANSACTIONS: [Request[], Request[]][] = [
  [["begin"], ["commit"]],
  [["begin"], ["rollback"]],
  [["begin"], ["select 1/0", "commit"]],
  [["begin; savepoint s"], ["rollback to s; commit"]],
  [["begin; savepoint s"], ["release s; commit and chain", "rollback"]],
];

export function inSomeTransaction(random: Random, step: Step): Step {
  if (random.chance(0.7)) return step;
  const [begin, end] = random.pick(TRANSACTIONS);
  return { ...step, send: [...begin, ...(step.send ?? []), ...end] };
}
