/** Reads lines for pg_hba.conf from a file, with any line ending. */
import { type Failure, failure } from "./failure.ts";
import { decodeUtf8, readUpTo } from "./input-file.ts";
import { MAX_CONFIG } from "#shared/domain/wire/limits.ts";

/** This is enough for the largest allowed configuration, in any script. */
const MAX_BYTES = 4 * MAX_CONFIG.json;

/** `-` is standard input. Error messages never quote the file, because it can hold an LDAP password. */
export async function readRules(path: string): Promise<string[]> {
  const invalid = (why: string, remedy: string): Failure =>
    failure("invalid-configuration", `${path === "-" ? "standard input" : path} ${why}`, remedy);
  const shorten = "leave out comments, and name networks or groups of roles in place of single ones";
  const bytes = await readUpTo(path, MAX_BYTES).catch((error: NodeJS.ErrnoException) => {
    throw invalid(`cannot be read (${error.code})`, "give a file with lines of pg_hba.conf");
  });
  if (bytes === null) throw invalid(`is larger than ${MAX_BYTES} bytes`, shorten);
  const text = decodeUtf8(bytes);
  if (text === null) throw invalid("is not text in UTF-8", "save it as UTF-8");
  const lines = text.trimEnd().split(/\r\n?|\n/);
  // Empty input may come from a failed command earlier in a pipeline, and must not remove every rule.
  if (lines.every((line) => /^\s*(?:#|$)/.test(line)))
    throw invalid("has no rule", "to remove all common lines, run `rex config reset hba`");
  if (lines.length > MAX_CONFIG.hbaLines) throw invalid(`has more than ${MAX_CONFIG.hbaLines} lines`, shorten);
  const long = lines.findIndex((line) => line.length > MAX_CONFIG.hbaLine);
  if (long >= 0) throw invalid(`has more than ${MAX_CONFIG.hbaLine} characters in line ${long + 1}`, shorten);
  return lines.map((line) => line.trimEnd());
}
