/** What meets a snapshot on a healthy PostgreSQL server: locks of others, procedures, many statements and limits. */
import type { Random } from "../../../sim/simulator/random.ts";
import type { Request, Step } from "./steps.ts";

const TABLES = "create table own.t (n int); create table tenant.t (n int)";
const SELECT: Step = { send: ["select 1"] };

function prepareMany(count: number, text: string): Request[] {
  return Array.from({ length: count }, (_, index) => ({ parse: `${text} limit ${index + 1}`, as: `p${index}` }));
}

/** With two schemas in the search path, the table's name is ambiguous, and a snapshot explains each statement. */
function statements(random: Random): Step[] {
  const login = { search_path: random.pick(["own", "own,tenant"]) };
  const prepared = { before: TABLES, login, send: prepareMany(random.pick([1, 20, 300]), "select n from t") };
  const lock = [{ other: "begin; lock own.t" }, SELECT, { send: ["set work_mem = '5MB'"] }, { other: "commit" }];
  return [prepared, ...(random.chance(0.7) ? lock : []), { send: [{ execute: "p0", with: [] }] }];
}

function domains(): Step[] {
  const before = `${TABLES}; create domain own.id int not null`;
  return [{ before, login: { search_path: "own,tenant" }, send: prepareMany(3, "select $1::id from t") }, SELECT];
}

function procedures(random: Random): Step[] {
  const body = random.pick([
    "insert into own.t values (1); commit; insert into own.t values (2); rollback",
    "perform set_config('app.step', 'one', false)",
    "create temp table scratch on commit drop as select 1",
    "raise notice 'done'",
  ]);
  const before = `${TABLES}; create procedure own.work() language plpgsql as $$ begin ${body}; end $$`;
  return [{ before, send: ["call own.work()"], names: ["app.step"] }, SELECT, { send: ["call own.work()"] }];
}

/** Operators find a listener by its last query. */
function listener(): Step[] {
  return [{ send: ["listen news"] }, { observe: "select query from pg_stat_activity where usename = 'app'" }];
}

export function generateWorkload(random: Random): Step[] {
  const steps = random.pick([statements, statements, domains, procedures, listener])(random);
  const limited = random.pick(["role app", "database limited"]);
  const limit: Step = {
    before: `alter ${limited} connection limit 2`,
    undo: `alter ${limited} connection limit -1`,
    ...(limited !== "role app" && { login: { database: "limited" } }),
    meets: "connection limit",
  };
  const lot = random.next();
  if (lot < 0.15) return [SELECT, limit];
  if (lot > 0.3) return steps;
  // A lock that is never released makes every snapshot fail.
  const kept = steps.filter(({ other }) => other !== "commit").slice(0, 4);
  const isLocked = kept.some(({ other }) => other !== undefined);
  return [...kept, { meets: "idle timeout", ...(isLocked && { undo: "commit" }) }];
}
