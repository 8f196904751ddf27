/** The entry of a bundle of its own: an agent for PostgreSQL does without the memory that MariaDB's client takes. */
export { mariadbEngine, mariadbWatcher } from "./mariadb/engine.ts";
export { mariadbCopySource } from "./mariadb/copy-source.ts";
export { mysqlEngine, mysqlWatcher } from "./mysql/engine.ts";
export { binlogConfiguration } from "./binlog/configuration-source.ts";
export { persistedIn } from "./mysql/start.ts";
export { binlogLogin } from "./binlog/replication/login-password.ts";
export { mysqlCopySource } from "./mysql/copy-source.ts";
