/** The main function of `rex`. Depending on the arguments, it runs one command, a script or an interactive session. */
import { isatty } from "node:tty";
import { parseCommandArgs, type ParsedArgs } from "./program.ts";
import { reportFailure, runCommand, runScript, type ConsoleContext } from "./run.ts";
import { parseScript } from "./script.ts";
import { createSessionState } from "./session.ts";
import { runShell } from "./shell.ts";
import { inputLines, createInterruptSignal, processScreen } from "./terminal.ts";

/** Runs `rex` with the arguments after its name, and returns the exit status, 0 or 1. */
export async function main(argv: readonly string[]): Promise<number> {
  const console: ConsoleContext = {
    screen: processScreen(process.env),
    state: createSessionState(),
    environment: process.env,
    flags: { json: argv.includes("--json") },
  };
  try {
    return await runParsed(console, parseCommandArgs(argv, "command-line"));
  } catch (error) {
    return reportFailure(console, error);
  }
}

async function runParsed(console: ConsoleContext, parsed: ParsedArgs): Promise<number> {
  switch (parsed.kind) {
    case "text":
      console.screen.write(parsed.text);
      return 0;
    case "command": {
      // Agents and coordinators handle signals themselves.
      const signal =
        parsed.spec.availability === "command-line" ? new AbortController().signal : createInterruptSignal();
      return runCommand(console, parsed, { input: "command-line", signal });
    }
    case "session":
      return runSession({ ...console, flags: parsed.flags }, parsed.script);
  }
}

async function runSession(console: ConsoleContext, script: string | null): Promise<number> {
  if (script !== null) return runScript(console, parseScript(script), createInterruptSignal());
  try {
    if (!isatty(0)) return await runScript(console, parseCommands(inputLines()), createInterruptSignal());
    await runShell(console);
    return 0;
  } finally {
    // Closes standard input. Otherwise a writer that keeps its end of the pipe open would keep this process alive.
    process.stdin.destroy();
  }
}

async function* parseCommands(lines: AsyncIterable<string>): AsyncIterable<string[]> {
  for await (const line of lines) yield* parseScript(line);
}
