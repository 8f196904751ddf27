/** The stacks that `.ci/install` installs always. */
import { POSTGRES } from "../../support/harness/database.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { ASYNCPG, DJANGO, MYSQL2, NODE_POSTGRES, ORACLE_CLIENT, POSTGRESJS, PSQL, SQLALCHEMY } from "./stacks.ts";
import { describeStacks } from "./story.ts";

describeStacks(POSTGRES, [
  { stack: DJANGO, usesTls: true },
  { stack: SQLALCHEMY, usesTls: true },
  { stack: ASYNCPG, usesTls: true },
  { stack: PSQL, usesTls: true },
  { stack: NODE_POSTGRES, usesTls: false },
  { stack: POSTGRESJS, usesTls: false },
]);

describeStacks(MYSQL, [
  { stack: ORACLE_CLIENT, usesTls: true },
  { stack: MYSQL2, usesTls: false, needsFile: true },
]);
