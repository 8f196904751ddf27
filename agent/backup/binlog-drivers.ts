/**
 * The MariaDB and MySQL drivers. They are loaded on demand, so that a PostgreSQL host does not spend memory on the
 * MariaDB client.
 */
export { mariadbBackups } from "./mariadb/driver.ts";
export { mariadbRecovery } from "./mariadb/recovery.ts";
export { mysqlBackups } from "./mysql/driver.ts";
export { mysqlRecovery } from "./mysql/recovery.ts";
