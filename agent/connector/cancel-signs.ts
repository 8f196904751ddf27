/** Recognises signs of a cancel in traffic that is not parsed. The carrier thread does this for every chunk. Spec: COMMIT-2 */

/**
 * Two fields of PostgreSQL's warning that a commit's wait was cancelled. They are never translated, and the end of a
 * chunk can split only one of them.
 */
const [WARNING_FILE, WARNING_ROUTINE] = [Buffer.from("Fsyncrep.c\0"), Buffer.from("RSyncRepWaitForLSN\0")];

/** Data can look the same, so this may only delay a response. */
export function mayWarnOfCancel(bytes: Buffer, length = bytes.length): boolean {
  return bytes.includes(WARNING_FILE, 0, length) || bytes.includes(WARNING_ROUTINE, 0, length);
}
