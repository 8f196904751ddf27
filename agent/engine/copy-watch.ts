/** Aborts a copy of a server that cannot succeed, before it does harm. Spec: PROVISION-2 */
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import { freeBytes, MIB } from "../os/disks.ts";
import { repeat } from "../os/wait.ts";
import type { CopyOptions } from "./engine.ts";

/** The space to leave free, because the member's own server keeps running on the same disk. */
const RESERVE_BYTES = 16 * MIB;
/** After this many bytes, the space that the whole copy needs can be estimated. */
const SAMPLE_BYTES = 256 * MIB;
const SPACE_CHECK_EVERY_MS = 20;

export interface WatchedCopy extends Pick<CopyOptions, "onProgress"> {
  signal: AbortSignal;
}

interface CopyWatch {
  everyMs: number;
  /** Throws if the copy must be aborted. */
  check: () => void | Promise<void>;
  onProgress: (progress: CopyProgress) => void;
}

/** Runs `copy`. If `watch.check` throws, the copy is aborted and this rejects with that error. */
export async function withCopyWatch<Task extends WatchedCopy, T>(
  control: Task,
  watch: CopyWatch,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const { signal } = controller;
  const onProgress = (progress: CopyProgress): void => {
    watch.onProgress(progress);
    control.onProgress(progress);
  };
  repeat({ everyMs: watch.everyMs, signal }, watch.check).catch((error: unknown) => controller.abort(error));
  try {
    return await copy({ ...control, signal: AbortSignal.any([control.signal, signal]), onProgress });
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    controller.abort();
  }
}

/** Runs `copy`, and aborts it if it would fill the disk of `directory`. */
export function withDiskSpaceWatch<Task extends WatchedCopy, T>(
  control: Task,
  directory: string,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const freeBefore = freeBytes(directory);
  /** The disk space that the whole copy will take, or 0 until that is known. */
  let neededBytes = 0;
  const onProgress = ({ copiedBytes, totalBytes }: CopyProgress): void => {
    // On a compressing file system, the copy takes less space than the bytes that were copied.
    const diskRatio = Math.min(1, (freeBefore - freeBytes(directory)) / copiedBytes);
    if (totalBytes !== null && copiedBytes >= SAMPLE_BYTES && diskRatio > 0) neededBytes = diskRatio * totalBytes;
  };
  const check = (): void => {
    const missingBytes = RESERVE_BYTES + Math.max(neededBytes - freeBefore, -freeBytes(directory));
    if (missingBytes <= 0) return;
    const remedy = neededBytes > 0 ? `it needs ${Math.ceil(missingBytes / 1e6)} MB more` : "it needs more space";
    throw new Error(`a second copy of the data would fill the disk of ${directory}: ${remedy}`);
  };
  return withCopyWatch(control, { everyMs: SPACE_CHECK_EVERY_MS, check, onProgress }, copy);
}
