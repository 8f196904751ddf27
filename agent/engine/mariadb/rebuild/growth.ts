/** How much has been copied so far, by the size of the copy: `mariadb-backup` does not tell how much is to come. */
import { lstat, readdir } from "node:fs/promises";
import { join } from "node:path";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";

const LOOK_EVERY_MS = 5_000;

/** Calls `onGrowth` whenever `directory` holds more than before. Returns the function that ends that. */
export function watchGrowth(directory: string, onGrowth: (progress: CopyProgress) => void): () => void {
  const beganMs = performance.now();
  let copiedBytes = 0;
  let isOver = false;
  let timer: NodeJS.Timeout;
  const look = async (): Promise<void> => {
    const bytes = await sizeOf(directory);
    if (isOver) return;
    if (bytes > copiedBytes) {
      copiedBytes = bytes;
      onGrowth({ copiedBytes, totalBytes: null, forMs: performance.now() - beganMs });
    }
    lookLater();
  };
  const lookLater = (): void => {
    timer = setTimeout(() => void look(), LOOK_EVERY_MS);
  };
  lookLater();
  return () => {
    isOver = true;
    clearTimeout(timer);
  };
}

/** A file that vanishes meanwhile counts nothing. */
export async function sizeOf(directory: string): Promise<number> {
  const names = await readdir(directory, { recursive: true }).catch(() => []);
  let bytes = 0;
  for (const name of names) {
    const found = await lstat(join(directory, name)).catch(() => null);
    if (found?.isFile()) bytes += found.size;
  }
  return bytes;
}
