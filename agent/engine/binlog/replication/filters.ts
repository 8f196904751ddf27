/**
 * Lists a server's replication filters, and records in a file that a replica has run with one. GTIDs do not show what a
 * filter has left out, so the replica would otherwise look healthy as soon as the filter is removed. A clone removes
 * that file, and an operator may delete it. Spec: DEFECT-1
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../../os/files.ts";
import { problemReport } from "../../engine.ts";
import { type Row, columnText } from "../connection/connection.ts";

const MARKER_FILE = "interrex.filtered";

/** The filters among a server's variables or status columns, as `name = value`. */
export function listFilters(row: Row): string[] {
  return Object.entries(row).flatMap(([name, value]) =>
    /^(?:replicate_|binlog_(?:do|ignore)_db)/i.test(name) && !["", "REPLICATE"].includes(columnText(value))
      ? [`${name.toLowerCase()} = ${columnText(value)}`]
      : [],
  );
}

/**
 * Records the filters of a replica that is applying with any. Reports `was-filtered` once such a replica has no filter
 * any more.
 */
export function watchFilters(dataDirectory: string, replica: Row | undefined): ProblemReport[] {
  if (replica === undefined) return [];
  const [path, filters] = [join(dataDirectory, MARKER_FILE), listFilters(replica)];
  try {
    const pastFilters = readIfExists(path);
    if (filters.length === 0) return pastFilters === null ? [] : [problemReport("was-filtered", pastFilters)];
    if (pastFilters === null && replica["Slave_SQL_Running"] === "Yes") writeDurably(path, filters.join(", "));
  } catch {
    // A full disk must not make the server look unresponsive. The next probe tries again.
  }
  return [];
}

/** Deletes the record of past filters when the server becomes the primary, whose data is complete by definition. */
export function forgetFilters(dataDirectory: string): void {
  rmSync(join(dataDirectory, MARKER_FILE), { force: true });
}
