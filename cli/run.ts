/** Runs one command, or a script of commands. */
import { parseWords, type Parsed } from "./program.ts";
import { Failure, failure } from "./failure.ts";
import { renderFailure, renderFailureJson } from "./render/failure.ts";
import { plain } from "./render/text.ts";
import { NoService, onlyService, type Screen, type Session, type SessionState } from "./session.ts";
import { resolveSettings, type Flags, type Settings } from "./settings.ts";

/** The state that all commands of one console process share. */
export interface Console {
  screen: Screen;
  state: SessionState;
  environment: Record<string, string | undefined>;
  /** The flags that `rex` itself was started with. A command's own flags override them. */
  flags: Flags;
}

type Command = Extract<Parsed, { kind: "command" }>;

/** Parses and runs one command, prints failures, and returns the exit status. */
export async function runWords(
  console: Console,
  words: readonly string[],
  how: Pick<Session, "input" | "signal">,
): Promise<number> {
  try {
    const parsed = parseWords(words, how.input === "command-line" ? "command-line" : "session");
    return await runParsed(console, parsed, how);
  } catch (error) {
    return fail(console, error);
  }
}

async function runParsed(console: Console, parsed: Parsed, how: Pick<Session, "input" | "signal">): Promise<number> {
  switch (parsed.kind) {
    case "text":
      console.screen.write(parsed.text);
      return 0;
    case "session":
      throw failure("usage", "there are options but no command", "`help` lists the commands");
    case "command":
      return runCommand(console, parsed, how);
  }
}

/** Runs a parsed command, prints failures, and returns the exit status. */
export async function runCommand(
  console: Console,
  { spec, call, flags }: Command,
  how: Pick<Session, "input" | "signal">,
): Promise<number> {
  const merged = { ...console.flags, ...flags };
  try {
    const session: Session = {
      ...how,
      screen: console.screen,
      state: console.state,
      json: merged.json === true,
      isAssumingYes: merged.yes === true,
      settings: once(() => {
        const settings = resolveSettings(merged, console.environment);
        // With --json, scripts expect only JSON on standard error, so warnings are left out.
        if (merged.json !== true) warn(console, settings.warnings);
        const { service } = console.state;
        return service === undefined || flags.service !== undefined ? settings : { ...settings, service };
      }),
    };
    try {
      return (await spec.run(call, session)) ?? 0;
    } catch (error) {
      if (!(error instanceof NoService)) throw error;
      const settings = { ...session.settings(), service: await onlyService(session) };
      return (await spec.run(call, { ...session, settings: () => settings })) ?? 0;
    }
  } catch (error) {
    return fail({ ...console, flags: merged }, error);
  } finally {
    warnOfUnconfirmed({ ...console, flags: merged });
  }
}

/** Warns if hosts have not confirmed a change that the command made. Spec: COMMAND-2 */
function warnOfUnconfirmed({ state, screen, flags }: Console): void {
  const unconfirmed = state.unconfirmed.splice(0);
  if (unconfirmed.length === 0) return;
  const warning = `WARNING: not confirmed by ${plain(unconfirmed.join(", "))}. The change is stored, but may not be in force there yet: \`ls\` shows why.`;
  screen.note(`${flags.json === true ? JSON.stringify({ unconfirmed }) : warning}\n`);
}

/** Runs the commands in turn, and stops at the first failure, because later ones may depend on it. */
export async function runScript(
  console: Console,
  commands: AsyncIterable<string[]> | Iterable<string[]>,
  signal: AbortSignal,
): Promise<number> {
  for await (const words of commands) {
    const status = await runWords(console, words, { input: "script", signal });
    if (status !== 0 || console.state.isOver || signal.aborted) return status;
  }
  return 0;
}

/** Prints a Failure and returns its exit status. Any other error is a bug, and is thrown again. */
export function fail(console: Pick<Console, "screen" | "flags">, error: unknown): number {
  if (!(error instanceof Failure)) throw error;
  console.screen.note(console.flags.json ? renderFailureJson(error.parts) : renderFailure(error.parts));
  return 1;
}

function warn({ screen, state }: Console, warnings: readonly string[]): void {
  for (const warning of warnings.filter((each) => !state.warned.has(each))) {
    state.warned.add(warning);
    screen.note(`WARNING: ${plain(warning)}\n`);
  }
}

function once(make: () => Settings): () => Settings {
  let made: Settings | null = null;
  return () => (made ??= make());
}
