import { warning } from "../check-result.ts";
import type { EngineCheck } from "../engine.ts";
import type { Ask } from "../binlog/conditions/table.ts";
import { isEnabled } from "../binlog/connection/connection.ts";

/** No line where the log is not encrypted. */
export async function checkEncryption(ask: Ask): Promise<EngineCheck[]> {
  const [settings = {}] = await ask("SELECT @@global.binlog_encryption AS is_on");
  if (!isEnabled(settings["is_on"])) return [];
  const found =
    "it is ON, so the agent cannot read the binary log. If this server crashes as the primary, a failover loses the commits that no replica has received, and its errant transactions always need a copy";
  return [warning("binlog_encryption", found, "use synchronous durability, which loses no acknowledged commit")];
}
