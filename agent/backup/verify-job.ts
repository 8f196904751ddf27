/** The verification of a backup as a job. Spec: VERIFY-1 */
import { momentText, RECOVERY_STEPS, type Verified } from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../config/config.ts";
import type { Work } from "../member/jobs/runner.ts";

/** Most agents never need that code, and keep their memory. */
const load = () => import("./verify.ts");

export function verifyWork(server: ServerConfig): Omit<Work, "yieldsTo"> {
  return {
    run: async ({ signal, onProgress, warn }) => {
      const { verifyBackup } = await load();
      const verified = await verifyBackup(server, {
        signal,
        onProgress: ({ step, detail, backup }) =>
          onProgress({ detail: `${RECOVERY_STEPS[step]}${detail && `: ${detail}`}`, ...(backup && { label: backup }) }),
      });
      for (const text of verified.warnings) warn(text);
      return { label: verified.backup.label, bytes: verified.backup.bytes, detail: findingsOf(verified) };
    },
    discard: async () => (await load()).discardVerification(server),
  };
}

function findingsOf({ tables, databases, lastTransaction: last }: Verified): string {
  const reached = last === null ? "the end of the backup" : `the commit at ${momentText(last.committedWallMs)}`;
  return `recovered to ${reached}; tables read: ${tables}, databases: ${databases}`;
}
