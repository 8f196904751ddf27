/** Repeats the status page's requests: not at all while it is hidden, and less often while nobody touches it. */
import { computePauseMs } from "#shared/domain/pauses.ts";

/** Keys and clicks cause at most one refresh in this time. */
const MIN_INPUT_GAP_MS = 2_000;

/** Calls `listener` when the visitor presses a key or clicks, until `signal` is aborted. */
export function listenToInput(listener: () => void, signal: AbortSignal): void {
  let calledMs = performance.now();
  const onInput = (): void => {
    if (performance.now() - calledMs < MIN_INPUT_GAP_MS) return;
    calledMs = performance.now();
    listener();
  };
  for (const type of ["click", "keydown"]) document.addEventListener(type, onInput, { signal });
}

export interface RefreshOptions {
  /** The pause between two refreshes grows from `minMs` to `maxMs`. */
  minMs: number;
  maxMs: number;
  /** The pause before the first refresh. */
  delayMs?: number;
  /** Aborting it ends the refreshes. */
  signal: AbortSignal;
}

/**
 * Calls `refresh` again and again while the page is visible, never twice at a time. When the page becomes visible or
 * the visitor acts, it is called at once, and the pauses are short again. `refresh` must not reject.
 */
export function keepFresh(refresh: () => Promise<void>, { minMs, maxMs, delayMs = 0, signal }: RefreshOptions): void {
  let [quietSinceMs, isRunning] = [performance.now(), false];
  const run = async (): Promise<void> => {
    clearTimeout(timer);
    if (isRunning || document.hidden || signal.aborted) return;
    isRunning = true;
    await refresh();
    isRunning = false;
    timer = setTimeout(() => void run(), computePauseMs(performance.now() - quietSinceMs, minMs, maxMs));
  };
  const restart = (): void => {
    quietSinceMs = performance.now();
    void run();
  };
  let timer = setTimeout(() => void run(), delayMs);
  document.addEventListener("visibilitychange", restart, { signal });
  listenToInput(restart, signal);
}
