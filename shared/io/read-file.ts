/** Reads files that may be missing. The functions differ in what happens if a file exists and cannot be read. */
import { readFileSync } from "node:fs";

/** Returns null if the file does not exist, and throws every other error. Use it where a missing file proves something. */
export function readIfExists(path: string, encoding: BufferEncoding = "utf8"): string | null {
  try {
    return readFileSync(path, encoding);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}

/** Returns null if the file is missing or unreadable. */
export function readIfReadable(path: string, encoding: BufferEncoding = "utf8"): string | null {
  try {
    return readFileSync(path, encoding);
  } catch {
    return null;
  }
}

/** Returns "" if the file is missing or unreadable. */
export function readOrEmpty(path: string, encoding: BufferEncoding = "utf8"): string {
  return readIfReadable(path, encoding) ?? "";
}

/** Returns null if the file is missing, unreadable or not JSON. */
export function readJsonIfReadable(path: string): unknown {
  try {
    return JSON.parse(readFileSync(path, "utf8"));
  } catch {
    return null;
  }
}

/** Reads a file that people edit, without the byte order mark that some editors write. Throws the system's error. */
export function readEditedFile(path: string): string {
  return new TextDecoder().decode(readFileSync(path));
}
