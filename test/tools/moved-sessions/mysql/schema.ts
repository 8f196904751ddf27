/** What the histories find in the server. The stored programs of each kind of state are in a database of their own. */
import type { Client } from "./client.ts";
import type { Kind } from "./kinds.ts";

export const ROWS = "delete from app.t; insert into app.t values (1, 'a'), (2, 'b'), (3, 'c'); delete from app.ids";
/** `plain` has no grant beyond its database, `listed` may list user variables, `boss` may do everything. `workload` may read and run the programs of its database. */
export const COMMON_ACCOUNTS = ["plain", "listed", "boss", "workload"];
/** Of a kind's programs: the `owner` can read their texts. The `caller` cannot, and the `guest` cannot list user variables either. */
export const RELATIONS = ["owner", "caller", "guest"];

export function accountsOf(kinds: Kind[]): string[] {
  return [...COMMON_ACCOUNTS, ...kinds.flatMap(({ name }) => RELATIONS.map((relation) => `${relation}_${name}`))];
}

export async function createSchema(admin: Client, kinds: Kind[], isMariadb: boolean): Promise<void> {
  const accounts = accountsOf(kinds);
  const statements = [
    "set global log_bin_trust_function_creators = 1",
    "create table t (n int primary key, s varchar(200))",
    // MyISAM counts from the largest number of the group, so DELETE starts it again.
    "create table ids (k int, id bigint auto_increment, primary key (k, id)) engine = myisam",
    "create table isolation (n int primary key, v int); insert into isolation values (1, 0), (2, 0)",
    "create database other character set latin1",
    "create table other.t (n int primary key, s text) select 100 as n, 'other' as s",
    "create database secret; create table secret.t select 'secret' as s",
    "create role clerk; grant select on secret.* to clerk",
    ...(isMariadb ? ["create sequence s nocache", "create table numbered (n bigint default nextval(s))"] : []),
    `create user ${accounts.join()}`,
    ...["all on app.*", "select on other.*", "clerk"].map((what) => `grant ${what} to ${accounts.join()}`),
    // Only the accounts with programs see one.
    `revoke execute, alter routine, create routine on app.* from ${accounts.join()}`,
    "grant all on *.* to boss",
    "grant execute on app.* to workload",
    "create definer = workload procedure spare() select 1",
    ...kinds.flatMap(programsOf),
    ROWS,
  ];
  const listing = accounts.filter((account) => !/^(?:plain|guest)/.test(account));
  if (isMariadb) statements.push(...PACKAGE);
  else statements.push(`grant select on performance_schema.user_variables_by_thread to ${listing.join()}`);
  for (const sql of statements) await admin.must(sql);
}

const PACKAGE = [
  "set sql_mode = oracle",
  "create definer = owner_packages package lib_packages.pack as procedure put(n int); function got return int; end",
  `create definer = owner_packages package body lib_packages.pack as kept int := 0;
    procedure put(n int) as begin kept := n; end; function got return int as begin return kept; end; end`,
  "set sql_mode = default",
];

/** `p(n)`, `f(n)` and a row in `g` run the statement of that number. `v(n)` and the views `w0`, ... give the values. */
function programsOf({ name, anywhere = [], inProcedures = [], values = [] }: Kind): string[] {
  const [library, owner] = [`lib_${name}`, `owner_${name}`];
  const branches = (chosen: string, all: string[]): string =>
    all.map((sql, n) => `if ${chosen} = ${n} then ${inApp(sql)}; end if;`).join(" ");
  const create = (what: string): string => `create definer = ${owner} ${what}`;
  const returns = values.map((value) => `return ${value}`);
  return [
    `create database ${library}; grant all on ${library}.* to ${owner}`,
    `grant select, insert, execute on ${library}.* to caller_${name}, guest_${name}`,
    create(
      `procedure ${library}.p(i int) sql security invoker begin ${branches("i", [...anywhere, ...inProcedures])} end`,
    ),
    create(`function ${library}.f(i int) returns int begin ${branches("i", anywhere)} return 0; end`),
    create(`function ${library}.v(i int) returns text begin ${branches("i", returns)} return null; end`),
    `create table ${library}.g (i int) engine = memory`,
    create(`trigger ${library}.g before insert on ${library}.g for each row begin ${branches("new.i", anywhere)} end`),
    ...values.flatMap((value, n) =>
      value.includes("@") ? [] : [create(`view ${library}.w${n} as select ${inApp(value)} as value`)],
    ),
    ...(name === "prepared" || name === "settings"
      ? [create(`procedure ${library}.run(s text) begin set @s = s; prepare d from @s; execute d; drop prepare d; end`)]
      : []),
  ];
}

/** A program looks for tables in its own database. */
function inApp(sql: string): string {
  return sql
    .replaceAll(/\b(from|into|update|table|exists|sequence|for) (t|u|s|ids|numbered)\b/g, "$1 app.$2")
    .replaceAll(/(val\(|, )(s(?=[,)])|t(?= [b-e]\b))/g, "$1app.$2");
}

/** The session variables of this server, each with values to try. */
export async function variablesOf(admin: Client): Promise<Map<string, string[]>> {
  const variables = new Map<string, string[]>();
  for (const [name = "", value = ""] of await admin.must("show session variables")) {
    if (OF_THE_THREAD.test(name) || !("value" in (await admin.query(`do @@session.${name}`)))) continue;
    const number = /^\d+(?:\.0+)?$/.test(value) ? BigInt(value.split(".")[0] ?? "") : null;
    // A small limit of time or memory would make answers a matter of luck. Enumerations and sets take numbers too.
    if (number !== null && (number > 3n || /time(?:out)?$/.test(name)))
      variables.set(name, [String(number / 2n + 1_024n), String(number + 4_096n), "default"]);
    else variables.set(name, ["0", "1", "2", "default"]);
  }
  return variables;
}

/** They tell of the clock, the thread, or the statement before. The kinds set and read those that are state. */
const OF_THE_THREAD = /^(?:timestamp|pseudo_thread_id|rand_seed\d|statement_id|last_gtid|(?:warning|error)_count)$/;
