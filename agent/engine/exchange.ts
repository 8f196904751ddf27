/** Undoes the swap of a data directory with a copy, after a crash or when the copy does not work. Spec: RECOVER-2 */
import { existsSync, readdirSync, renameSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { Refusal } from "./refusal.ts";

/**
 * Moves the old data directory back if the host crashed between the two renames of a swap, which leaves `data` missing.
 * Returns the name under which the old directory was found. Returns null if `data` exists, or there is nothing to move
 * back.
 */
export function undoExchange(data: string): string | null {
  if (existsSync(data) || !existsSync(dirname(data))) return null;
  const names = readdirSync(dirname(data));
  const name = basename(data);
  const old = names.find((each) => {
    const match = /^(.*)\.(?:diverged|replaced)-(\d{8}T\d{9}Z)$/.exec(each);
    return match?.[1] === name && names.includes(`${name}.clone-${match[2]}`);
  });
  if (old === undefined) return null;
  renameSync(join(dirname(data), old), data);
  syncDirectory(dirname(data));
  return old;
}

export const CLONE_STUCK = "clone-stuck";

/**
 * Runs `rollBack`, and fails with `clone-stuck` if that fails too. The content of the data directory must not be
 * trusted then.
 */
export async function rollBackOrStuck(
  { data, old }: { data: string; old: string },
  rollBack: () => Promise<void>,
): Promise<void> {
  try {
    await rollBack();
  } catch (error) {
    throw new Refusal(CLONE_STUCK, `${(error as Error).message}: stop the server and rename ${old} to ${data} by hand`);
  }
}
