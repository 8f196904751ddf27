/** Implements `Screen` on the process's own terminal or pipes. */
import { createInterface } from "node:readline/promises";
import { isatty } from "node:tty";
import type { Screen } from "./session.ts";

/** The width of the status screen. It is used if standard error is not a terminal. */
const SCREEN_WIDTH = 83;

export function processScreen(environment: Record<string, string | undefined>): Screen {
  const isTerminal = isatty(1);
  exitOnBrokenPipe();
  return {
    write: (text) => void process.stdout.write(text),
    note: (text) => void process.stderr.write(text),
    isTerminal,
    isNoteTerminal: isatty(2),
    width: () => process.stderr.columns ?? SCREEN_WIDTH,
    hasColour: isTerminal && !environment["NO_COLOR"] && environment["TERM"] !== "dumb",
    ask: isTerminal && isatty(0) ? askOnce : null,
  };
}

/** Asks one question outside a session. Null after Ctrl-C or Ctrl-D. */
async function askOnce(question: string): Promise<string | null> {
  const lines = createInterface({ input: process.stdin, output: process.stdout });
  const closed = new AbortController();
  lines.once("close", () => closed.abort());
  try {
    return await lines.question(question, { signal: closed.signal });
  } catch {
    process.stdout.write("\n");
    return null;
  } finally {
    lines.close();
  }
}

/** Exits quietly if the reader of standard output has gone, as in `rex watch | head -5`. */
function exitOnBrokenPipe(): void {
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code === "EPIPE") process.exit(0);
    throw error;
  });
}

/** The lines of standard input as they arrive. */
export function inputLines(): AsyncIterable<string> {
  return createInterface({ input: process.stdin });
}

/** Returns a signal that aborts at the first SIGINT or SIGTERM. A second one ends the process as usual. */
export function createInterruptSignal(): AbortSignal {
  const controller = new AbortController();
  const abort = () => controller.abort();
  process.once("SIGINT", abort);
  process.once("SIGTERM", abort);
  return controller.signal;
}
