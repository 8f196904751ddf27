/** Makes the table that names the dataservice. Replicas get it from their primary. */
import { socketPathOf } from "../../engine/binlog/options.ts";
import { SERVICE_TABLE_SQL } from "../../engine/mariadb/check.ts";
import type { EngineCheck } from "../../engine/engine.ts";
import type { Change } from "../changes.ts";
import type { ServerFacts } from "../server.ts";
import { connectionTo } from "./facts.ts";

const STATEMENT_MS = 10_000;

/** `checks`: what the agent's own checks found. */
export function makeServiceTable(facts: ServerFacts, checks: readonly EngineCheck[]): Change[] {
  const isMissing = checks.some(({ name, ok }) => name === "interrex.service" && !ok);
  if (facts.role !== "primary" || !isMissing) return [];
  const apply = async (): Promise<void> => {
    const connection = connectionTo(socketPathOf(facts), facts.passwordFile);
    try {
      for (const sql of SERVICE_TABLE_SQL) await connection.ask(sql, STATEMENT_MS);
    } finally {
      connection.discard();
    }
  };
  return [{ what: "create the table interrex.service, by which members know their dataservice", details: [], apply }];
}
