/** The stacks of `.ci/install --all`, and all on MariaDB. */
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import * as stacks from "./stacks.ts";
import { describeStacks } from "./story.ts";

describeStacks(POSTGRES, [
  { stack: stacks.PGJDBC, usesTls: true },
  { stack: stacks.RAILS_PG, usesTls: true },
  { stack: stacks.PDO_PGSQL, usesTls: true },
]);

describeStacks(MARIADB, [
  { stack: stacks.ORACLE_CLIENT, usesTls: true },
  { stack: stacks.MARIADB_CLIENT, usesTls: true },
  { stack: stacks.MARIADB_JDBC, usesTls: false },
  { stack: stacks.MYSQL2, usesTls: false },
  { stack: stacks.RAILS_MYSQL, usesTls: false },
  { stack: stacks.PDO_MYSQL, usesTls: false },
]);

describeStacks(MYSQL, [
  { stack: stacks.MARIADB_CLIENT, usesTls: true },
  { stack: stacks.MARIADB_JDBC, usesTls: false },
  { stack: stacks.RAILS_MYSQL, usesTls: false, needsFile: true },
  { stack: stacks.PDO_MYSQL, usesTls: false },
]);
