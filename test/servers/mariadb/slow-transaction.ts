/** A transaction that MariaDB's primary writes at once, and its replicas take long to apply, however fast the machine is. */
import { CLIENT } from "../../support/harness/mariadb.ts";

/** A deadline that such a transaction outlasts. Each other step has this long, also on a busy machine. */
export const OUTLASTED_MS = 4_000;

/** The statements that make the table `slow` with one row. It is logged as a statement, which sleeps on read-only servers. */
export function slowTransaction(applyMs = 1.5 * OUTLASTED_MS): string[] {
  return [
    `CREATE TABLE ${CLIENT}.slow (id INT PRIMARY KEY)`,
    `SET STATEMENT binlog_format = STATEMENT FOR INSERT INTO ${CLIENT}.slow VALUES (SLEEP(${applyMs / 1_000} * @@global.read_only))`,
  ];
}
