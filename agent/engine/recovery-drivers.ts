/** Each engine's way back to a time. */
import type { EngineName } from "#shared/domain/position.ts";
import { postgresRecovery } from "./postgres/recovery/driver.ts";
import { type RecoveryDriver, RecoveryFailure } from "./recovery-driver.ts";

export async function recoveryDriverOf(engine: EngineName): Promise<RecoveryDriver> {
  if (engine === "postgres") return postgresRecovery;
  throw new RecoveryFailure("not-installed", `${engine} cannot be recovered to a time`, "upgrade Interrex");
}
