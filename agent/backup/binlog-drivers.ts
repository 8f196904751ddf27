/** Loaded on demand: a host of PostgreSQL does without the memory that MariaDB's client takes. */
export { mariadbBackups } from "./mariadb/driver.ts";
export { mariadbRecovery } from "./mariadb/recovery.ts";
export { mysqlBackups } from "./mysql/driver.ts";
export { mysqlRecovery } from "./mysql/recovery.ts";
