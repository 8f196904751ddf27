/** A moved session of MySQL is the same, or is cut: each kind that the comparison has found, and a sample of its histories. */
import { MYSQL } from "../../support/harness/mysql.ts";
import type { Step } from "../../tools/moved-sessions/mysql/generate.ts";
import { LATER, prepared, testHistories } from "../../tools/moved-sessions/mysql/found.ts";

/** No move comes between the statement and the reset. */
const unseen = (sql: string, reset: string): Step[] => ["begin", `do 0; ${sql}`, { admin: reset }, "commit"];
const SHADOW = "create temporary table t (n int)";

testHistories(
  MYSQL,
  {
    same: {
      "a variable was read and never set, without the grant": ["select @a, @b", "select @a / 3"],
      "a trigger assigns a variable, with the grant": [
        { account: "owner_variables" },
        "select 1",
        "insert into lib_variables.g values (0)",
      ],
    },
    [LATER]: {
      "a statement would be parsed again under another character set": [
        prepared("select ?, concat(?, 'ä')"),
        { execute: ["b", 1], slot: 0 },
        "set names latin1",
      ],
      "a number's collation shows in a NULL": [
        "set @a = 1",
        prepared("set @a = ?"),
        { execute: [null, null], slot: 0 },
      ],
      "a refused execution keeps the errors before it": [
        prepared("select 1"),
        "xa rollback 'x'",
        { statement: "long data", slot: 0 },
        { execute: [], slot: 0 },
        "show warnings",
      ],
      "a statement keeps the types of earlier parameters": [prepared("select ?"), { execute: [2.5], slot: 0 }],
      "a hidden function assigns a variable, without the grant": [
        { account: "guest_assignments" },
        "select lib_assignments.v(0)",
      ],
    },
    "hidden-state": {
      "FLUSH STATUS hides a temporary table": unseen(SHADOW, "flush status"),
      "a session without autocommit stays outside a transaction": [
        "set autocommit = 0",
        { admin: "flush status" },
        "do 0",
      ],
      "FLUSH STATUS hides LOCK TABLES": ["set autocommit = 0", ...unseen("lock tables t write", "flush status")],
      "the next insert id is 0": ["set insert_id = 0"],
      "the seed of RAND()": ["set rand_seed1 = 5, rand_seed2 = 6"],
    },
    "stale-statements": {
      "a prepared statement has the type of a user variable": [
        { account: "listed" },
        "set @a = 1",
        prepared("select @a"),
        "set @a = 'x'",
      ],
    },
    failed: {
      "a trigger sets a variable, without the grant": [
        { account: "guest_variables" },
        "insert into lib_variables.g values (27)",
      ],
    },
  },
  60,
);
