/** Each engine's way back to a time. */
import type { EngineName } from "#shared/domain/position.ts";
import { postgresRecovery } from "../postgres/recovery/driver.ts";
import type { RecoveryDriver } from "./driver.ts";

export async function recoveryDriverOf(engine: EngineName): Promise<RecoveryDriver> {
  if (engine === "postgres") return postgresRecovery;
  const { mariadbRecovery, mysqlRecovery } = await import("../binlog-drivers.ts");
  return engine === "mariadb" ? mariadbRecovery : mysqlRecovery;
}
