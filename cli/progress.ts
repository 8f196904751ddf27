/** A progress line for slow commands. It appears only if standard error is a terminal. */
import type { Session } from "./session.ts";

const UPDATE_INTERVAL_MS = 1_000;
const ERASE_LINE = "\r\u001b[2K";

export interface Progress {
  /** Erases the line to make room for other output. It reappears with the next update. */
  clear(): void;
  /** Erases the line and stops updating it. */
  [Symbol.dispose](): void;
}

/** Shows `label` with the elapsed seconds, starting after one second. Call it with `using`. */
export function startProgress(session: Session, label: string | (() => string)): Progress {
  const { screen } = session;
  if (!screen.isNoteTerminal || session.json) return { clear: () => {}, [Symbol.dispose]: () => {} };
  const startedMs = performance.now();
  let isShown = false;
  const clear = () => {
    if (isShown) process.stderr.write(ERASE_LINE);
    isShown = false;
  };
  const timer = setInterval(() => {
    isShown = true;
    const text = typeof label === "string" ? label : label();
    process.stderr.write(`${ERASE_LINE}${text} ... ${Math.round((performance.now() - startedMs) / 1_000)} s`);
  }, UPDATE_INTERVAL_MS);
  return {
    clear,
    [Symbol.dispose]: () => {
      clearInterval(timer);
      clear();
    },
  };
}

/** Shows progress until `work` has ended. */
export async function withProgress<T>(session: Session, label: string, work: Promise<T>): Promise<T> {
  using _ = startProgress(session, label);
  return await work;
}
