/** The copy source for MySQL, where the server sends a copy itself, with its clone plugin. */
import type { BinlogOptions } from "../binlog/options.ts";
import type { CopySource } from "../engine.ts";
import { findCopyBlocker } from "../binlog/local-session.ts";

/** The agent sends no data itself. It only tells a requesting host whether a copy would be complete. */
export function mysqlCopySource(options: BinlogOptions): CopySource {
  const refuse = () => Promise.reject(new Error("it has no MariaDB server"));
  return { findBlocker: () => findCopyBlocker(options, "mysql"), password: refuse, prepare: refuse, write: refuse };
}
