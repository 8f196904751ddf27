/**
 * A segment under whose name the archive has another file. An `archive_command` that never overwrites a file fails for
 * it for ever: nothing would be archived after it, and the log would fill its disk. So it is left out.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { writeDurably } from "../../../os/files.ts";
import type { PostgresOptions } from "../options.ts";
import type { Archive, Stored } from "./command.ts";

const PREFIX = "interrex.unarchived.";
/** A crash leaves one piece. An archive whose disk is full leaves one of every segment, and archiving must wait for room. */
const MAX_LEFT_OUT = 3;

/**
 * What the archive has of a segment. Another file is replaced, if the operator's command does such a thing. It is only
 * called `different` once there is a copy for the operator, because the server deletes a segment that counts as archived.
 * Spec: SLOT-2
 */
export async function findOrLeaveOut(options: PostgresOptions, archive: Archive, file: string): Promise<Stored> {
  const stored = (await archive.find?.(file)) ?? "absent";
  if (stored !== "different") return stored;
  if ((await archive.store(file)).ok && (await archive.find?.(file)) === "same") return "different";
  const found = `the archive has another file than this server under the name ${file}`;
  try {
    const copy = keepCopy(options, file);
    const remedy = `replace it with ${copy} and delete that copy, or take a new base backup`;
    options.log.warn({ file }, `${found}, and a restore may end there: ${remedy}`);
    return "different";
  } catch (error) {
    options.log.warn(
      { file, error: String(error) },
      `${found}, and archiving waits: see to its room, and delete that file`,
    );
    return "absent";
  }
}

/** In the state directory, which outlives a rebuild. Returns the path. */
function keepCopy({ dataDirectory, stateDirectory = dataDirectory }: PostgresOptions, file: string): string {
  const copy = join(stateDirectory, PREFIX + file);
  const kept = readdirSync(stateDirectory).filter((name) => name.startsWith(PREFIX));
  if (kept.length >= MAX_LEFT_OUT && !existsSync(copy))
    throw new Error(`${kept.length} segments in ${stateDirectory} were left out already`);
  writeDurably(copy, readFileSync(join(dataDirectory, "pg_wal", file)));
  return copy;
}
