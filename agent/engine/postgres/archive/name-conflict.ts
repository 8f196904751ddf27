/**
 * Handles a segment whose name is already taken in the archive by a different file. An `archive_command` that never
 * overwrites a file would fail for that segment forever: nothing after it would be archived, and WAL would fill the
 * disk. So the segment is skipped.
 *
 * A restore may end at a skipped segment, until an operator has put the saved copy into the archive. A truncated file
 * that the `restore_command` cannot fetch, such as a compressed one, seems absent. If the `archive_command` never
 * overwrites a file, the archiver then fails until an operator deletes it. Spec: SLOT-2
 */
import { existsSync, readdirSync } from "node:fs";
import { basename, join } from "node:path";
import type { PostgresOptions } from "../options.ts";
import type { Archive } from "./command.ts";
import { copyDurably } from "./segment-file.ts";

const PREFIX = "interrex.unarchived.";
/**
 * The most segments that may be skipped. A crash leaves only one truncated file. A full archive disk truncates every
 * segment, and archiving must then wait for free space instead of skipping them all. Spec: SLOT-2
 */
const MAX_SKIPPED = 3;

/**
 * Looks the file up in the archive, and returns `same` or `absent` if there is no name conflict.
 *
 * A truncated file in the archive is replaced, if the operator's command overwrites files. A complete file is never
 * replaced. If the conflict remains, the segment is skipped, but first a copy is saved for the operator, because the
 * server deletes a segment that counts as archived. Returns `dealt-with` once the file is replaced or the copy is
 * saved, and `in-the-way` otherwise. Spec: SLOT-2
 */
export async function findOrSkipConflict(
  options: PostgresOptions,
  archive: Archive,
  path: string,
): Promise<"same" | "absent" | "dealt-with" | "in-the-way"> {
  const stored = (await archive.find?.(path)) ?? "absent";
  if (stored === "same" || stored === "absent") return stored;
  if (stored === "piece" && (await archive.store(path)) === null && (await archive.find?.(path)) === "same")
    return "dealt-with";
  const file = basename(path);
  const conflict = `the archive has another file than this server under the name ${file}`;
  try {
    const copy = await keepCopy(options, path);
    const remedy = `replace it with ${copy} and delete that copy, or take a new base backup`;
    options.log.warn({ file }, `${conflict}, and a restore may end there: ${remedy}`);
    return "dealt-with";
  } catch (error) {
    options.log.warn(
      { file, error: String(error) },
      `${conflict}, and archiving waits: check the archive's free space, and delete that file`,
    );
    return "in-the-way";
  }
}

/** Archives a file unless its name is already taken. Returns an error message, or null on success. */
export async function storeOnce(options: PostgresOptions, archive: Archive, path: string): Promise<string | null> {
  const stored = await findOrSkipConflict(options, archive, path);
  if (stored === "in-the-way") return "the archive has another file under this name";
  return stored === "absent" ? archive.store(path) : null;
}

/**
 * Calls `store` for each file in order, and returns the first failure. Without a `restore_command`, a file may fail
 * only because it is already archived, so a few failures must not hold up the remaining files.
 */
export async function storeEach(
  { find }: Archive,
  files: readonly string[],
  store: (file: string) => Promise<string | null>,
): Promise<{ file: string; said: string } | null> {
  const failures: { file: string; said: string }[] = [];
  for (const file of files) {
    const said = await store(file);
    if (said !== null) failures.push({ file, said });
    if (failures.length > (find ? 0 : MAX_SKIPPED)) break;
  }
  return failures[0] ?? null;
}

/** Saves a copy of the segment in the state directory, which survives a rebuild. Returns the path of the copy. */
async function keepCopy(
  { dataDirectory, stateDirectory = dataDirectory }: PostgresOptions,
  path: string,
): Promise<string> {
  const copy = join(stateDirectory, PREFIX + basename(path));
  const kept = readdirSync(stateDirectory).filter((name) => name.startsWith(PREFIX));
  if (kept.length >= MAX_SKIPPED && !existsSync(copy))
    throw new Error(`${kept.length} segments in ${stateDirectory} were left out already`);
  await copyDurably(path, copy);
  return copy;
}
