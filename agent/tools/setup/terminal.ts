/** Reads setup's input from the terminal, or from a pipe. */
import { createInterface } from "node:readline/promises";
import { Writable } from "node:stream";
import { text } from "node:stream/consumers";
import { isatty } from "node:tty";
import { SetupError, readIfExistsForSetup } from "../../os/file-changes.ts";

export const hasTerminal = (): boolean => isatty(0) && isatty(2);

/** `source` is `-` for standard input, a file name, or the join line itself. `isKnown` means that the line may be left out. */
export async function readJoinLine(source: string, isKnown: boolean): Promise<string> {
  if (source.includes("rex_join_")) return source;
  if (source !== "-") {
    const content = readIfExistsForSetup(source);
    if (content === null) throw new SetupError(["--join names neither a file nor a line of `rex create --join`"]);
    return content;
  }
  if (!hasTerminal()) return text(process.stdin);
  process.stderr.write(
    isKnown
      ? "Press Enter to continue with the join line that this host has, or paste a new one: "
      : "Paste this host's line of `rex create --join` (it is not shown): ",
  );
  const line = await prompt("", new Writable({ write: (_chunk, _encoding, done) => done() }));
  process.stderr.write("\n");
  return line;
}

export async function confirm(): Promise<boolean> {
  return /^\s*y(es)?\s*$/i.test(await prompt("\nDo that now? [y/N] ", process.stderr));
}

/** Returns an empty string after Ctrl-C or Ctrl-D. */
async function prompt(question: string, output: Writable): Promise<string> {
  const reader = createInterface({ input: process.stdin, output, terminal: true });
  const closed = new Promise<string>((resolve) => reader.once("close", () => resolve("")));
  try {
    return await Promise.race([reader.question(question).catch(() => ""), closed]);
  } finally {
    reader.close();
  }
}
