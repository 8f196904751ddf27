/**
 * A segment under whose name the archive has another file. An `archive_command` that never overwrites a file fails for
 * it for ever: nothing would be archived after it, and the log would fill its disk. So it is left out.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { writeDurably } from "../../host/durable-file.ts";
import type { PostgresOptions } from "../options.ts";
import type { Archive } from "./command.ts";

/**
 * Lets the operator's command replace the file, if it does such a thing. Otherwise keeps a copy for the operator,
 * because the server deletes a segment that counts as archived. Spec: SLOT-2
 */
export async function replaceOrKeep(options: PostgresOptions, archive: Archive, file: string): Promise<void> {
  if ((await archive.store(file)).ok && (await archive.find?.(file)) === "same") return;
  const { dataDirectory, log } = options;
  const copy = join(dataDirectory, `interrex.unarchived.${file}`);
  const found = `the archive has another file than this server under the name ${file}, and a restore may end there`;
  try {
    writeDurably(copy, readFileSync(join(dataDirectory, "pg_wal", file)));
    log.warn({ file }, `${found}: replace it with ${copy} and delete that copy, or take a new base backup`);
  } catch (error) {
    log.warn({ file, error: String(error) }, `${found}: no copy could be kept, so take a new base backup`);
  }
}
