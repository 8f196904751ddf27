/** The connector's requirements for `password_file`. */
import { readFileSync, statSync } from "node:fs";

/** The size is limited because the file is searched at each login. */
const MAX_FILE_BYTES = 262_144;

/** Returns why the file cannot be used, with the remedy, or null if it is usable. */
export function passwordFileFault(path: string): string | null {
  try {
    const { mode, size } = statSync(path);
    if ((mode & 0o077) !== 0) return `others can read or write it: chmod 600 ${path}`;
    if (size > MAX_FILE_BYTES)
      return `it is larger than ${MAX_FILE_BYTES / 1_024} KiB: keep only the applications' lines`;
    readFileSync(path);
    return null;
  } catch (error) {
    const { code = "unreadable" } = error as NodeJS.ErrnoException;
    return `it cannot be read (${code}): make it, with mode 600, for the agent's account`;
  }
}
