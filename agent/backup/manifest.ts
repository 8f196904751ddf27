/** `backup.json`: what a recovery on another host must know about a backup, and its data directory does not say. */
import * as z from "zod";

/** A later version may add fields. */
const zManifest = z.object({
  engine: z.string(),
  /** As the server said it, such as `10.11.19-MariaDB-log`. */
  version: z.string().nullable().default(null),
  /** The dataservice's identity: `interrex.service.id`. */
  systemId: z.string().nullable().default(null),
  /** The backup holds nothing that was committed after this. */
  consistentWallMs: z.number(),
  /** Transactions that it holds. A clone may hold more. */
  gtids: z.string().nullable().default(null),
  /** The server's options that the data needs, each as `--name=value`. Paths of keys, but never a key or a password. */
  serverOptions: z.array(z.string()).default([]),
  /** The plugins and components that held the keys of encrypted tables. */
  keyPlugins: z.array(z.string()).default([]),
});

export type Manifest = z.infer<typeof zManifest>;

/** Null for a backup of version 0.3, which has none, and for one that cannot be read. */
export function parseManifest(text: string): Manifest | null {
  try {
    return zManifest.parse(JSON.parse(text));
  } catch {
    return null;
  }
}
