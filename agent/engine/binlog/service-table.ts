/** Compares the table `interrex.service` with the dataservice that the server is known to belong to. Spec: FOUND-15 */
import { getErrorCode, type QueryFn, type Row } from "./connection/connection.ts";

const NO_SUCH_TABLE_OR_DATABASE = new Set<unknown>([1_146, 1_049]);

/** Returns no rows if the table is missing. */
export function readServiceRows(query: QueryFn): Promise<Row[]> {
  return query("SELECT * FROM interrex.service").catch((error: unknown) => {
    if (NO_SUCH_TABLE_OR_DATABASE.has(getErrorCode(error))) return [];
    throw error;
  });
}

/** Finds the timeline that the table must have reached. Only MySQL reads it back from the table. */
export type QueryTimeline = (query: QueryFn, systemId: string) => Promise<number>;

export async function findServiceFault(
  query: QueryFn,
  systemId: string,
  queryTimeline?: QueryTimeline,
): Promise<string | null> {
  // The timeline is read first, because a replica may apply the start of a new one meanwhile.
  const timeline = (await queryTimeline?.(query, systemId)) ?? 0;
  const rows = await readServiceRows(query);
  if (rows.length === 0) return "there is no row in interrex.service";
  if (rows.some(({ id }) => String(id) !== systemId)) return "interrex.service names another dataservice";
  return Number(rows[0]?.["timeline"]) < timeline ? "interrex.service is from an earlier timeline" : null;
}

/** Returns the statements that replace the table, whatever has become of it. `create` makes it for a new dataservice. */
export function buildServiceStatements(create: readonly string[], systemId: string, timeline: number): string[] {
  const known = create.map((sql) => sql.replace("UUID_SHORT(), 1", `${BigInt(systemId)}, ${timeline}`));
  return known.toSpliced(1, 0, "DROP TABLE IF EXISTS interrex.service");
}
