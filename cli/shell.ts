/** The interactive prompt, with its completion and history. */
import { createInterface, type Interface } from "node:readline";
import { readFileSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { createClient } from "./client.ts";
import { listCommands } from "./commands/table.ts";
import { Failure } from "./failure.ts";
import { createPromptReader } from "./lines.ts";
import { runArgs, type ConsoleContext } from "./run.ts";
import { parseScript } from "./script.ts";
import type { SessionState } from "./session.ts";
import { resolveSettings, type ConsoleSettings } from "./settings.ts";
import { COMMON_OPTIONS } from "./render/help.ts";
import type { CommandSpec } from "./commands/command.ts";

/**
 * Reads commands at a prompt until `exit` or Ctrl-D. Ctrl-C clears the line, or ends the running command. A failed
 * command does not end the session, because an operator reads the error.
 */
export async function runShell(console: ConsoleContext): Promise<void> {
  const settings = resolveSettings(console.flags, console.environment);
  const input = createInterface({
    input: process.stdin,
    output: process.stdout,
    history: readHistory(),
    historySize: HISTORY_LINES,
    removeHistoryDuplicates: true,
    completer: (line: string) => complete(line, listCommands("session"), console.state.members),
  });
  let history: readonly string[] = [];
  input.on("history", (lines) => (history = lines));
  prefetchMembers(settings, console.state);
  await readCommands(console, input, settings.service);
  input.close();
  if (history.length > 0) writeHistory(history);
}

async function readCommands(console: ConsoleContext, input: Interface, service: string | null): Promise<void> {
  const lines = createPromptReader(input);
  let running: AbortController | null = null;
  input.on("SIGINT", () => {
    if (lines.dismiss()) process.stdout.write("\n");
    else if (running) running.abort();
    else clearLine(input);
  });
  const interactive: ConsoleContext = {
    ...console,
    screen: { ...console.screen, ask: (question) => lines.ask(question) },
  };
  while (!console.state.shouldExit) {
    const line = await lines.next(formatPrompt(console.state, service));
    if (line === null) return void process.stdout.write("\n");
    running = new AbortController();
    await runLine(interactive, line, running.signal);
    running = null;
  }
}

async function runLine(console: ConsoleContext, line: string, signal: AbortSignal): Promise<void> {
  for (const args of parseScript(line)) {
    const status = await runArgs(console, args, { input: "prompt", signal });
    if (status !== 0 || signal.aborted) return;
  }
}

/** `[LOGICAL] /alpha > ` */
export function formatPrompt(state: Pick<SessionState, "isExpert" | "service">, configured: string | null): string {
  const { service = configured } = state;
  return `[LOGICAL${state.isExpert ? ":EXPERT" : ""}] /${service ?? ""} > `;
}

/** Starts a new prompt. The typed text stays visible above it. */
function clearLine(input: Interface): void {
  process.stdout.write("^C\n");
  input.write(null, { ctrl: true, name: "e" });
  input.write(null, { ctrl: true, name: "u" });
  input.prompt();
}

/** Fetches the members' names for completion. Errors are ignored, because the first command will report them. */
function prefetchMembers(settings: ConsoleSettings, state: SessionState): void {
  const { service, url } = settings;
  if (service === null || url === null) return;
  createClient(settings, new AbortController().signal)
    .status(service)
    .then(({ datasources }) => (state.members = datasources.map(({ member }) => member)))
    .catch((error: unknown) => {
      if (!(error instanceof Failure)) throw error;
    });
}

/**
 * Returns the pair that readline expects: the completions of the last word of `line`, each followed by a space, and
 * that word.
 */
export function complete(
  line: string,
  commands: readonly CommandSpec[],
  members: readonly string[],
): [string[], string] {
  const words = line.trimStart().split(/\s+/);
  const last = words.at(-1) ?? "";
  const candidates = listCandidates(words.slice(0, -1), last, { commands, members });
  return [candidates.filter((candidate) => candidate.startsWith(last)).map((candidate) => `${candidate} `), last];
}

interface CompletionSources {
  commands: readonly CommandSpec[];
  members: readonly string[];
}

function listCandidates(
  before: readonly string[],
  last: string,
  { commands, members }: CompletionSources,
): readonly string[] {
  const [name, ...operands] = before;
  if (name === undefined) return commands.flatMap((spec) => [spec.name, spec.aliases]).flat();
  const spec = commands.find((each) => each.name === name || each.aliases.includes(name));
  if (!spec) return [];
  if (last.startsWith("-")) return [...spec.options, ...COMMON_OPTIONS].map(({ flags }) => flags.split(" ")[0] ?? "");
  return spec.complete(operands, members);
}

export const HISTORY_LINES = 500;

/** Returns the history newest first, as readline expects. Empty if the file cannot be read. */
export function readHistory(): string[] {
  try {
    return readFileSync(historyPath(), "utf8").split("\n").filter(Boolean).toReversed();
  } catch {
    return [];
  }
}

/**
 * Stores the history, which is given newest first, without the lines that contain a token. Write errors are ignored.
 */
export function writeHistory(history: readonly string[]): void {
  const kept = history.filter((line) => !/--token\b(?!-)/.test(line)).slice(0, HISTORY_LINES);
  try {
    writeFileSync(
      historyPath(),
      kept
        .toReversed()
        .map((line) => `${line}\n`)
        .join(""),
      { mode: 0o600 },
    );
  } catch {
    return;
  }
}

function historyPath(): string {
  return join(homedir(), ".rex_history");
}
