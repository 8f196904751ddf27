/**
 * `backup.json` records what a recovery on another host must know about a backup, and cannot read from its data
 * directory.
 */
import * as z from "zod";

/** A later version of Interrex may add fields. */
const zManifest = z.object({
  engine: z.string(),
  /** The version as the server reports it, such as `10.11.19-MariaDB-log`. */
  version: z.string().nullable().default(null),
  /** The dataservice's identity: `interrex.service.id`. */
  systemId: z.string().nullable().default(null),
  /** The backup contains nothing that was committed after this time. */
  consistentWallMs: z.number(),
  /** GTIDs that the backup contains. A MySQL clone may contain more. */
  gtids: z.string().nullable().default(null),
  /**
   * The server options needed to read the data, each as `--name=value`. They include the paths of key files, but never
   * a key or a password.
   */
  serverOptions: z.array(z.string()).default([]),
  /** The plugins and components that held the keys of encrypted tables. */
  keyPlugins: z.array(z.string()).default([]),
});

export type BackupManifest = z.infer<typeof zManifest>;

/** Returns null for a manifest that cannot be parsed, and for a backup made by Interrex 0.3, which has none. */
export function parseManifest(text: string): BackupManifest | null {
  try {
    return zManifest.parse(JSON.parse(text));
  } catch {
    return null;
  }
}
