/** What meets a snapshot on a healthy MariaDB or MySQL server: locks of others, procedures, many statements and limits. */
import type { Random } from "../../../sim/simulator/random.ts";
import type { Step } from "./generate.ts";

const TEN = `(select 0${" union all select 0".repeat(9)})`;
const MANY_ROWS = `from ${["a", "b", "c", "d"].map((name) => `${TEN} ${name}`).join()}, (select 0 union select 1) e`;

const BODIES = [
  "update t set s = 'y'",
  "insert ignore into t values (1, 'again')",
  "insert ignore into t values (1, 'again'); do 1",
  "update t set s = 'y'; select 1",
  `select 1 ${MANY_ROWS}; select 2 into @a`,
  `select 1 ${MANY_ROWS}`,
  `declare n int; select sql_calc_found_rows 1 into n ${MANY_ROWS} limit 1`,
  "declare continue handler for sqlexception begin end; insert into t values (1, 'again')",
  "set @s = 'select count(*) from t'; prepare q from @s; execute q; drop prepare q",
  "insert into ids (k) values (1); select row_count(), found_rows() > 1",
  "start transaction; update t set s = 'z'; commit",
];
const READS = ["select row_count()", "select found_rows()", "show warnings", "select 1", "select count(*) from t"];

function procedures(random: Random): Step[] {
  const created = ["one", "two"].map((name) => ({
    admin: `create definer = workload procedure app.${name}() begin ${random.pick(BODIES)}; end`,
    undo: `drop procedure app.${name}`,
  }));
  const step = (): string => random.pick([random.pick(READS), "call one()", "call two()"]);
  return [...created, "select 1", "call one()", ...Array.from({ length: 4 }, step)];
}

function statements(random: Random, isMariadb: boolean): Step[] {
  const locks = [
    ["lock tables app.t write", "unlock tables"],
    ["flush tables with read lock", "unlock tables"],
    isMariadb
      ? (["backup stage start; backup stage block_commit", "backup stage end"] as const)
      : (["lock instance for backup", "unlock instance"] as const),
  ] as const;
  const count = random.pick([1, 20, 300]);
  const prepared = Array.from({ length: count }, (_, slot) => ({ prepare: `select n from t limit ${slot}`, slot }));
  const [take, release] = random.pick(locks);
  const lock = [{ observe: take }, "set @a = 1", "select 1", { observe: release }];
  return [{ all: prepared }, ...(random.chance(0.7) ? lock : []), { execute: [], slot: 0 }];
}

/** Statements other than CALL that leave a large FOUND_ROWS(), or a warning that their response does not count. */
function diagnostics(random: Random): Step[] {
  const first = random.pick([
    `select 1 ${MANY_ROWS}; do 1`,
    `insert into ids (k) select 1 ${MANY_ROWS} limit 1`,
    `select 1 ${MANY_ROWS}; select nothing`,
    "select 1/0; set @a = 1",
    "select 1/0; select 1 from dual where 0",
  ]);
  return [first, random.pick(["set @a = 2", "do 1", { command: "ping" } as const]), random.pick(READS)];
}

export function generateWorkload(random: Random, isMariadb: boolean): Step[] {
  const login = { account: "workload" };
  const limit = (name: string, value: number): Step => ({
    before: `alter user workload with ${name} ${value}`,
    undo: `alter user workload with ${name} 0; flush user_resources`,
  });
  const lot = random.next();
  if (lot < 0.1) return [login, limit("max_user_connections", 2), { meets: "connection limit" }];
  if (lot < 0.15) return [login, limit("max_queries_per_hour", 70), "set @a = 1", "set @a = 2"];
  const steps = random.pick([procedures, procedures, procedures, statements, statements, diagnostics])(
    random,
    isMariadb,
  );
  return [login, ...steps, ...(lot < 0.25 ? [{ meets: "idle timeout" } as const] : [])];
}
