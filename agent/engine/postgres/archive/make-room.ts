/**
 * Empties a replica's disk that WAL has filled while the archive failed. The server would remove that WAL at its next
 * restartpoint, but without room it reaches none, or does not even start. Spec: RECOVER-6
 */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Deadline } from "../../../os/deadline.ts";
import { runProgram } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import type { Archive } from "./command.ts";
import { walPath } from "./status.ts";

const CONTROLDATA_TIMEOUT_MS = 5_000;
/** Each segment is fetched from the archive first, and the server needs room for only a few. */
const MAX_REMOVED = 8;

/**
 * Removes segments from before the last checkpoint of which the archive returns an identical copy. One that is missing
 * there is archived first, if `mayArchive` allows that.
 */
export async function removeArchivedWal(
  options: PostgresOptions,
  { find, store }: Archive,
  mayArchive: (file: string) => boolean,
): Promise<void> {
  const { dataDirectory, binDirectory, log } = options;
  const { output } = await runProgram({
    path: join(binDirectory, "pg_controldata"),
    args: ["-D", dataDirectory],
    owner: options,
    workingDirectory: dataDirectory,
    environment: { LC_ALL: "C" },
    deadline: new Deadline(CONTROLDATA_TIMEOUT_MS),
  });
  // The first eight digits of a name are the timeline, which does not matter here.
  const firstNeeded = /REDO WAL file: +[0-9A-F]{8}([0-9A-F]{16})$/m.exec(output)?.[1] ?? "";
  const old = readdirSync(walPath(dataDirectory, ""))
    .filter((file) => /^[0-9A-F]{24}$/.test(file) && file.slice(8) < firstNeeded)
    .toSorted();
  let removed = 0;
  for (const file of old) {
    if (removed === MAX_REMOVED) return;
    const segment = walPath(dataDirectory, file);
    let state = await find?.(segment);
    if (state === "absent" && mayArchive(file) && (await store(segment)) === null) state = await find?.(segment);
    if (state !== "same") continue;
    for (const path of [`archive_status/${file}.ready`, `archive_status/${file}.done`, file])
      rmSync(walPath(dataDirectory, path), { force: true });
    removed += 1;
    log.info({ file }, "removed archived WAL from the full disk");
  }
}
