/** The kinds of session state that the manuals of MariaDB and MySQL name, with statements that set and read each. */

export interface Kind {
  name: string;
  /** Statements that a stored function or a trigger may hold too. */
  anywhere?: string[];
  /** Those that only a procedure may hold. */
  inProcedures?: string[];
  /** Those that no stored program may hold. */
  direct?: string[];
  /** Values that show the state. */
  values?: string[];
}

const VARIABLE_VALUES = [
  "1",
  "-9223372036854775808",
  "~0",
  "1.50",
  "1e0/3",
  "-0e0",
  "1e308",
  "cast(1.1 as float)",
  "1/3",
  "''",
  "cast(7 as decimal(30,0))",
  "0.000000000000000000000000000001",
  "'Müller''s'",
  "_latin1 x'e4'",
  "x'00ff'",
  "'a' collate utf8mb4_bin",
  "convert('ä' using utf16)",
  "b'101'",
  "date '2020-02-01'",
  "json_object('a', 1)",
  "point(1, 2)",
  "null",
  "cast(null as signed)",
  "cast(null as decimal(5,2))",
  "null + 0e0",
  "repeat('x', 70000)",
  "convert(null using latin1)",
];

const SETTINGS = [
  "time_zone = '+09:00'",
  "time_zone = '-03:30'",
  "time_zone = default",
  "div_precision_increment = 9",
  "sql_mode = 'ANSI'",
  "sql_mode = ''",
  "sql_mode = 'NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'",
  "names latin1",
  "names utf8mb4 collate utf8mb4_bin",
  "character set latin2",
  "character_set_results = null",
  "character_set_results = utf16",
  "collation_connection = utf16_bin",
  "lc_time_names = 'de_DE'",
  "sql_select_limit = 0",
  "sql_select_limit = 1",
  "max_join_size = 2",
  "group_concat_max_len = 4",
  "sql_auto_is_null = 1",
  "sql_safe_updates = 1",
  "max_error_count = 0",
  "default_week_format = 3",
  "timestamp = 1000000.25",
  "timestamp = default",
  "lc_messages = 'de_DE'",
  "auto_increment_increment = 5",
];

const LEVELS = ["isolation level serializable", "isolation level read uncommitted", "read only", "read write"];

export function kindsOf(isMariadb: boolean): Kind[] {
  const [mariadb, mysql] = [(...all: string[]) => (isMariadb ? all : []), (...all: string[]) => (isMariadb ? [] : all)];
  return [
    {
      name: "variables",
      anywhere: [
        ...VARIABLE_VALUES.map((value, index) => `set @${"ab"[index % 2]} = ${value}`),
        "select max(n) into @a from t",
        "do @b := 2.5",
        "set @`odd name` = 3",
        "set @A = @b",
        "set @'ü' = 4",
      ],
      direct: ["select @a := n from t order by n", "select@b:='it''s @c'", "get diagnostics @a = number"],
      values: ["@a", "@b"],
    },
    { name: "assignments", values: ["@a := 5", "@b := coalesce(@b, 0) + 1", "@a"] },
    {
      name: "settings",
      anywhere: SETTINGS.map((setting) => `set ${setting}`),
      direct: [
        "set autocommit = 0",
        "set autocommit = 1",
        "set completion_type = 'CHAIN'",
        ...mariadb("set sql_mode = 'ORACLE'", "set sql_mode = 'EMPTY_STRING_IS_NULL'", "set old_mode = ''"),
        ...mariadb("set statement time_zone = '+01:00' for do 1", "set system_versioning_asof = '2020-01-01'"),
        ...mysql("set default_collation_for_utf8mb4 = utf8mb4_general_ci"),
      ],
      values: ["from_unixtime(0)", "1/7"],
    },
    {
      name: "temporary",
      anywhere: ["create temporary table t (n int, s text)", "create temporary table u select 7 as n"],
      inProcedures: ["drop temporary table if exists t", ...mariadb("create temporary sequence s start with 500")],
      direct: ["create or replace temporary table t like ids", "create table t (n int)"],
    },
    {
      name: "locks",
      anywhere: ["do get_lock('l', 30)", "do release_lock('l')", "do release_all_locks()"],
      inProcedures: ["flush status"],
      direct: [
        "lock tables t read",
        "lock tables t write",
        "unlock tables",
        "flush tables with read lock",
        "flush tables t with read lock",
        "handler t open",
        "handler t read first",
        "handler t close",
        ...mariadb("backup lock t", "backup unlock", "backup stage start", "backup stage end"),
        ...mysql("lock instance for backup", "unlock instance"),
      ],
      values: ["get_lock('l', 30)"],
    },
    {
      name: "prepared",
      inProcedures: ["prepare q from 'select 1/7, count(*) from t'", "deallocate prepare q", "deallocate prepare r"],
      direct: ["execute q", "prepare q from 'select nothing'"],
    },
    {
      name: "diagnostics",
      anywhere: [
        "insert into t values (7, 'x')",
        "update t set s = concat(s, '.') where n < 3",
        "delete from t where n = 9",
        "insert into t values (1, 'again')",
        "insert ignore into t values (1, 'again')",
        "do 1/0",
        "signal sqlstate '01000' set message_text = 'careful'",
        "set @a = found_rows()",
        "set @b = row_count()",
      ],
      inProcedures: [
        "select * from t",
        "select * from t where n > 99",
        "select sql_calc_found_rows * from t limit 1",
        "select cast('x' as signed)",
        "select nothing",
        "drop table if exists nothing",
        "show warnings",
        "select 1 from t a, t b, t c, t d, t e",
      ],
      direct: ["show errors", "show count(*) warnings", "get diagnostics @a = number, @b = row_count", "not sql"],
      values: ["found_rows()", "row_count()", "@@warning_count", "@@error_count"],
    },
    {
      name: "generated",
      anywhere: [
        "insert into ids (k) values (1)",
        "insert into ids (k) values (1), (1)",
        "do last_insert_id(42)",
        "set insert_id = 77",
        "set last_insert_id = 18446744073709551615",
        "set rand_seed1 = 5, rand_seed2 = 6",
      ],
      // The manual lists as a limit that an unreadable routine reads @@last_gtid.
      direct: ["select * from ids where id is null", ...mariadb("select @@last_gtid <> ''")],
      values: ["last_insert_id()", "@@identity", "@@insert_id"],
    },
    {
      name: "transactions",
      inProcedures: [
        ...LEVELS.flatMap((level) => [`set transaction ${level}`, `set session transaction ${level}`]),
        `set @@${isMariadb ? "tx" : "transaction"}_read_only = 1`,
        "start transaction",
        "start transaction read only",
        "commit",
        "rollback",
        "commit and chain",
      ],
      direct: ["xa start 'x'", "xa end 'x'", "xa prepare 'x'", "xa commit 'x'", "xa rollback 'x'", "savepoint p"],
    },
    {
      name: "identity",
      inProcedures: mariadb("set role clerk", "set role none"),
      direct: ["set role clerk", "set role none", ...mysql("set role all", "set role default"), "use other", "use app"],
      values: ["current_role()", "database()"],
    },
    {
      name: "traces",
      anywhere: ["set profiling = 1", "set profiling = 0", "set optimizer_trace = 'enabled=on'"],
      direct: ["select query from information_schema.optimizer_trace"],
    },
    ...(isMariadb
      ? [
          {
            name: "sequences",
            anywhere: ["do nextval(s)", "do setval(s, 100)", "insert into numbered values ()", "set @a = lastval(s)"],
            values: ["next value for s", "previous value for s", "lastval(s)"],
          },
          { name: "packages", direct: ["call lib_packages.pack.put(5)", "select lib_packages.pack.got()"] },
        ]
      : []),
  ];
}

/** Texts whose meaning depends on the session at the time of their preparation. */
export const PREPARED = [
  "select * from t order by n",
  "select ?, concat(?, 'ä')",
  "select n from t where n = ? or s = ? order by n",
  String.raw`select 1/7, 'a' || 'b', 'a\\b', collation('x'), monthname('2020-03-01'), week('2021-01-03')`,
  "select timestamp '2020-01-01 00:00:00+02:00'",
  "select from_unixtime(0), database(), group_concat(s order by n) from t",
  "select @a, @b + 1",
  "insert into t values (?, ?)",
  "insert into ids (k) values (1)",
  "select found_rows(), row_count()",
  "set @a = ?",
  "set time_zone = '+05:00'",
];
