/** The point-in-time recovery of PostgreSQL, with pgBackRest or with an operator's commands. */
import type { RecoveryDriver } from "../../recovery/driver.ts";
import { planWithCommand } from "./command.ts";
import { planWithPgbackrest } from "./pgbackrest.ts";

export const postgresRecovery: RecoveryDriver = (source, job, request) =>
  (source.stanza === undefined ? planWithCommand : planWithPgbackrest)(source, job, request);
