import type { EngineName } from "#shared/domain/position.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { StartSubject } from "./history.ts";
import { startMysqlSubject } from "./mysql/subject.ts";
import { startPostgres } from "./postgres/subject.ts";

export const SUBJECTS: Record<EngineName, StartSubject> = {
  postgres: startPostgres,
  mariadb: (stage) => startMysqlSubject(stage, MARIADB),
  mysql: (stage) => startMysqlSubject(stage, MYSQL),
};
