/** The entry of a bundle of its own: an agent for PostgreSQL does without the memory that MariaDB's client takes. */
export { mariadbEngine } from "./mariadb/mariadb-dialect.ts";
export { mysqlEngine } from "./mysql/dialect.ts";
