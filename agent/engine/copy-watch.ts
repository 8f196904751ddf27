/** Ends a copy of a server that cannot succeed, before it does harm. Spec: PROVISION-2 */
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import { freeBytes, MIB } from "../os/disks.ts";
import { repeat } from "../os/wait.ts";
import type { Copying } from "./engine.ts";

/** The member's own server runs on the same disk meanwhile, and must not find it full. */
const RESERVE_BYTES = 16 * MIB;
/** After so much of a copy it is known how much room the rest needs. */
const SAMPLE_BYTES = 256 * MIB;
const ROOM_EVERY_MS = 20;

export interface Copy extends Pick<Copying, "onProgress"> {
  signal: AbortSignal;
}

interface Watch {
  everyMs: number;
  /** Throws if the copy must end. */
  check: () => void | Promise<void>;
  onProgress: (progress: CopyProgress) => void;
}

/** Runs `copy`. If the watch finds a reason to end it, this rejects with that reason. */
export async function withWatch<Task extends Copy, T>(
  control: Task,
  watch: Watch,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const ending = new AbortController();
  const { signal } = ending;
  const onProgress = (progress: CopyProgress): void => {
    watch.onProgress(progress);
    control.onProgress(progress);
  };
  repeat({ everyMs: watch.everyMs, signal }, watch.check).catch((error: unknown) => ending.abort(error));
  try {
    return await copy({ ...control, signal: AbortSignal.any([control.signal, signal]), onProgress });
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    ending.abort();
  }
}

/** Runs `copy`, and ends it if it would fill the disk of `directory`. */
export function withRoomWatch<Task extends Copy, T>(
  control: Task,
  directory: string,
  copy: (control: Task) => Promise<T>,
): Promise<T> {
  const freeBefore = freeBytes(directory);
  /** The room that the whole copy will take; 0 until that is known. */
  let neededBytes = 0;
  const onProgress = ({ copiedBytes, totalBytes }: CopyProgress): void => {
    // A file system that compresses needs less room than the copy has bytes.
    const share = Math.min(1, (freeBefore - freeBytes(directory)) / copiedBytes);
    if (totalBytes !== null && copiedBytes >= SAMPLE_BYTES && share > 0) neededBytes = share * totalBytes;
  };
  const check = (): void => {
    const lackingBytes = RESERVE_BYTES + Math.max(neededBytes - freeBefore, -freeBytes(directory));
    if (lackingBytes <= 0) return;
    const remedy = neededBytes > 0 ? `free ${Math.ceil(lackingBytes / 1e6)} MB there` : "free space there";
    throw new Error(`a second copy of the data would fill the disk of ${directory}: ${remedy}`);
  };
  return withWatch(control, { everyMs: ROOM_EVERY_MS, check, onProgress }, copy);
}
