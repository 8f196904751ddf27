/**
 * The entry point of the MariaDB and MySQL bundle. It is a separate bundle so that an agent for PostgreSQL does not
 * spend memory on MariaDB's client library.
 */
export { mariadbEngine, mariadbWatcher } from "./mariadb/engine.ts";
export { mariadbCopySource } from "./mariadb/copy-source.ts";
export { mysqlEngine, mysqlWatcher } from "./mysql/engine.ts";
export { binlogConfiguration } from "./binlog/configuration-source.ts";
export { readPersisted } from "./mysql/start.ts";
export { binlogLogin } from "./binlog/replication/login-password.ts";
export { mysqlCopySource } from "./mysql/copy-source.ts";
