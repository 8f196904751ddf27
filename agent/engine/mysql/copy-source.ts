/** The server itself sends a copy, by its clone plugin. */
import type { BinlogOptions } from "../binlog/options.ts";
import type { CopySource } from "../engine.ts";
import { copyObstacle } from "../binlog/local-session.ts";

/** The agent only says whether a copy would be whole. */
export function mysqlCopySource(options: BinlogOptions): CopySource {
  const refuse = () => Promise.reject(new Error("it has no MariaDB server"));
  return { obstacle: () => copyObstacle(options, "mysql"), password: refuse, prepare: refuse, write: refuse };
}
