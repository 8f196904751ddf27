/** A moved session of MariaDB is the same, or is cut: each kind that the comparison has found, and a sample of its histories. */
import { MARIADB } from "../../support/harness/mariadb.ts";
import { LATER, prepared, testHistories } from "../../tools/moved-sessions/mysql/found.ts";

testHistories(
  MARIADB,
  {
    same: {
      "the collation of parameters": ["set character_set_results = null", prepared("set @a = ?")],
      "a variable that a prepared statement has set": [
        prepared("set @a = ?"),
        { execute: ["ONE"], slot: 0 },
        "select collation(@a)",
      ],
      "FOUND_ROWS() of 0 after an INSERT": [
        "select * from t where n < 0",
        "insert into t values (7, '')",
        "select found_rows(), row_count()",
      ],
      "the next insert id": ["set insert_id = 77"],
      "the seed of RAND()": ["set rand_seed1 = 5, rand_seed2 = 6", "select rand()"],
      "LASTVAL() of a sequence that was not used": ["do 0", "select lastval(s)"],
    },
    [LATER]: {
      "LASTVAL() after a column's default": ["insert into numbered values ()", "select lastval(s)"],
      "a package's variable": [{ account: "caller_packages" }, "call lib_packages.pack.put(5)"],
      "@@last_gtid": ["insert into t values (7, '')", "select @@last_gtid <> ''"],
    },
    "hidden-state": {
      "the session has reset its counters in a procedure": [
        { account: "boss" },
        "begin not atomic create temporary table t (n int); call lib_locks.p(3); end",
      ],
      "a compound statement has changed a setting of a prepared one": [
        prepared("select monthname('2020-03-01'), 1/7"),
        "if 1 then set div_precision_increment = 9; end if",
      ],
      "a user variable is a geometry": ["set @a = point(1, 2)"],
    },
  },
  150,
);
