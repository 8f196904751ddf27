/**
 * The file format of `rex coordinator backup`: JSON with everything that another coordinator needs to replace this one.
 */
import { createHash } from "node:crypto";
import * as z from "zod";
import { zCopy, zSecrets } from "#shared/protocol/copies.ts";
import { failure, type Failure } from "../failure.ts";
import { decodeUtf8, readUpTo } from "../input-file.ts";
import { zAddress } from "#shared/domain/wire/common.ts";

export const BACKUP_FORMAT = 1;
const MAX_BYTES = 256 * 1_048_576;

const zCoordinatorBackup = z.object({
  interrexBackup: z.literal(BACKUP_FORMAT),
  madeAt: z.iso.datetime(),
  /** The address of the coordinator on which the backup was taken. */
  coordinator: zAddress,
  adminToken: z.string(),
  ...zSecrets.shape,
  dataservices: z.array(zCopy),
});
export type CoordinatorBackup = z.infer<typeof zCoordinatorBackup>;

export function serializeBackup(backup: CoordinatorBackup): string {
  return `${JSON.stringify({ ...backup, sha256: computeDigest(backup) })}\n`;
}

/**
 * Reads and validates a backup. `-` is standard input. Error messages never quote the file, because it holds secrets.
 */
export async function readBackup(path: string): Promise<CoordinatorBackup> {
  const name = path === "-" ? "standard input" : path;
  const invalid = (why: string, remedy = "give a file of `rex coordinator backup`"): Failure =>
    failure("invalid-backup", `${name} ${why}`, remedy);
  if (path === "-" && process.stdin.isTTY) throw invalid("is a terminal", "pipe `rex coordinator backup -` into it");
  const bytes = await readUpTo(path, MAX_BYTES).catch((error: NodeJS.ErrnoException) => {
    throw invalid(`cannot be read (${error.code})`);
  });
  if (bytes === null) throw invalid(`is larger than ${MAX_BYTES / 1_048_576} MiB`);
  if (bytes.length === 0) throw invalid("is empty");
  if (bytes[0] === 0x1f && bytes[1] === 0x8b)
    throw invalid("is compressed", "unpack it first: `zcat FILE | rex ... -`");
  const text = decodeUtf8(bytes);
  if (text === null)
    throw invalid(
      "is not text in UTF-8",
      "if it is UTF-16, convert it first: `iconv -f UTF-16 -t UTF-8 FILE | rex ... -`",
    );
  const value = tryParseJson(text);
  if (typeof value?.interrexBackup !== "number") throw invalid("is not a coordinator backup, or is truncated");
  if (value.interrexBackup > BACKUP_FORMAT) throw invalid("is of a later version", "upgrade rex");
  const backup = zCoordinatorBackup.safeParse(value).data;
  if (!backup || computeDigest(backup) !== value.sha256)
    throw invalid("is damaged, or was edited", "use another backup");
  return backup;
}

/** Whether the file is empty or a backup of any version, and so may be overwritten. False if it cannot be read. */
export async function isReplaceable(path: string): Promise<boolean> {
  const bytes = await readUpTo(path, MAX_BYTES).catch(() => null);
  return (
    bytes !== null && (bytes.length === 0 || typeof tryParseJson(decodeUtf8(bytes) ?? "")?.interrexBackup === "number")
  );
}

function tryParseJson(text: string): { interrexBackup?: unknown; sha256?: unknown } | null {
  try {
    return JSON.parse(text) as object | null;
  } catch {
    return null;
  }
}

/**
 * Hashes the backup's content, regardless of layout and key order. The coordinator's address and the administrator's
 * token are left out, so that they can be corrected by hand.
 */
function computeDigest({ secret, authority, dataservices }: CoordinatorBackup): string {
  const sorted = (_: string, value: unknown): unknown =>
    value?.constructor === Object ? Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1)) : value;
  return createHash("sha256")
    .update(JSON.stringify([secret, authority, dataservices], sorted))
    .digest("hex");
}
