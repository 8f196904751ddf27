/** Runs the operator's own archive commands as the server would run them. */
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { configuredSetting, KEPT_RESTORE_COMMAND } from "../files/configuration.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { PostgresOptions } from "../options.ts";
import { runProgram, configured } from "../host/programs.ts";
import type { ProgramEnd } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";

const QUESTION_MS = 5_000;
const FILE_MS = 60_000;
const FETCHED = "interrex.fetched";
/** A file in the archive that has not changed for this long is no longer being copied. */
const STEADY_MS = 1_000;

/**
 * What the archive has under a file's name. `different` is usually the piece that a crash in mid-copy has left. A file
 * that is gone from this disk cannot be compared, and counts as the same.
 */
export type Stored = "same" | "different" | "absent";

export interface Archive {
  store: (file: string) => Promise<ProgramEnd>;
  /** Null without a `restore_command`. */
  find: ((file: string) => Promise<Stored>) | null;
}

/** Null where the server archives nothing, or archives by a library, which only the server itself can run. */
export async function archiveOf(options: PostgresOptions): Promise<Archive | null> {
  const { dataDirectory } = options;
  const ask = (name: string) => configured(options, name, new Deadline(QUESTION_MS));
  if ((await ask("archive_mode")) !== "on") return null;
  const [command, library] = [await ask("archive_command"), await ask("archive_library")];
  if (!command || library) return null;
  const restore = (await ask("restore_command")) || configuredSetting(dataDirectory, KEPT_RESTORE_COMMAND);
  const run = (text: string, values: Record<string, string>) =>
    runProgram({
      path: "/bin/sh",
      args: ["-c", text.replaceAll(/%[pfr%]/g, (placeholder) => values[placeholder] ?? placeholder)],
      owner: options,
      workingDirectory: dataDirectory,
      deadline: new Deadline(FILE_MS),
    });
  const fetch = async (file: string): Promise<Buffer | null> => {
    const fetched = join(dataDirectory, FETCHED);
    rmSync(fetched, { force: true });
    try {
      // A command may delete all segments older than `%r`. This value is the oldest of all, so nothing is deleted.
      const values = { "%p": FETCHED, "%f": file, "%r": "0".repeat(24), "%%": "%" };
      const { ok } = await run(String(restore), values);
      return ok ? bytesIfThere(fetched) : null;
    } finally {
      rmSync(fetched, { force: true });
    }
  };
  const find = (file: string): Promise<Stored> => {
    const deadline = new Deadline(FILE_MS);
    let before: Buffer | null = null;
    return until<Stored>({ everyMs: STEADY_MS, ref: false }, async () => {
      const stored = await fetch(file);
      if (stored === null) return "absent";
      if (stored.equals(bytesIfThere(join(dataDirectory, "pg_wal", file)) ?? stored)) return "same";
      if ((before !== null && stored.equals(before)) || deadline.isOver) return "different";
      before = stored;
      return null;
    });
  };
  return {
    store: (file) => run(command, { "%p": `pg_wal/${file}`, "%f": file, "%%": "%" }),
    find: restore ? find : null,
  };
}

function bytesIfThere(path: string): Buffer | null {
  try {
    return readFileSync(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}
