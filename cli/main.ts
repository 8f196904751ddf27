/** The main function of `rex`. Depending on the arguments, it runs one command, a script or an interactive session. */
import { isatty } from "node:tty";
import { parseWords, type Parsed } from "./program.ts";
import { fail, runCommand, runScript, type Console } from "./run.ts";
import { parseScript } from "./script.ts";
import { freshState } from "./session.ts";
import { runShell } from "./shell.ts";
import { inputLines, interruption, processScreen } from "./terminal.ts";

/** Runs `rex` with the arguments after its name, and returns the exit status, 0 or 1. */
export async function main(argv: readonly string[]): Promise<number> {
  const console: Console = {
    screen: processScreen(process.env),
    state: freshState(),
    environment: process.env,
    flags: { json: argv.includes("--json") },
  };
  try {
    return await runParsed(console, parseWords(argv, "command-line"));
  } catch (error) {
    return fail(console, error);
  }
}

async function runParsed(console: Console, parsed: Parsed): Promise<number> {
  switch (parsed.kind) {
    case "text":
      console.screen.write(parsed.text);
      return 0;
    case "command": {
      // Agents and coordinators handle signals themselves.
      const signal = parsed.spec.place === "command-line" ? new AbortController().signal : interruption();
      return runCommand(console, parsed, { input: "command-line", signal });
    }
    case "session":
      return runSession({ ...console, flags: parsed.flags }, parsed.script);
  }
}

async function runSession(console: Console, script: string | null): Promise<number> {
  if (script !== null) return runScript(console, parseScript(script), interruption());
  try {
    if (!isatty(0)) return await runScript(console, commandsOf(inputLines()), interruption());
    await runShell(console);
    return 0;
  } finally {
    // Otherwise a writer that keeps its end of the pipe open would keep this process alive.
    process.stdin.destroy();
  }
}

async function* commandsOf(lines: AsyncIterable<string>): AsyncIterable<string[]> {
  for await (const line of lines) yield* parseScript(line);
}
