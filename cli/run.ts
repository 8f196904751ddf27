/** Runs one command, or a script of commands. */
import { UNCONFIRMED_STANDBY } from "#shared/protocol/api.ts";
import { parseCommandArgs, type ParsedArgs } from "./program.ts";
import { Failure, failure } from "./failure.ts";
import { renderFailure, renderFailureJson } from "./render/failure.ts";
import { NoService, findOnlyService, type Screen, type Session, type SessionState } from "./session.ts";
import { resolveSettings, type CommonFlags, type ConsoleSettings } from "./settings.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** The state that all commands of one console process share. */
export interface ConsoleContext {
  screen: Screen;
  state: SessionState;
  environment: Record<string, string | undefined>;
  /** The flags that `rex` itself was started with. A command's own flags override them. */
  flags: CommonFlags;
}

type ParsedCommand = Extract<ParsedArgs, { kind: "command" }>;

/** Parses and runs one command, prints failures, and returns the exit status. */
export async function runArgs(
  console: ConsoleContext,
  args: readonly string[],
  invocation: Pick<Session, "input" | "signal">,
): Promise<number> {
  try {
    const parsed = parseCommandArgs(args, invocation.input === "command-line" ? "command-line" : "session");
    return await runParsed(console, parsed, invocation);
  } catch (error) {
    return reportFailure(console, error);
  }
}

async function runParsed(
  console: ConsoleContext,
  parsed: ParsedArgs,
  invocation: Pick<Session, "input" | "signal">,
): Promise<number> {
  switch (parsed.kind) {
    case "text":
      console.screen.write(parsed.text);
      return 0;
    case "session":
      throw failure("usage", "there are options but no command", "`help` lists the commands");
    case "command":
      return runCommand(console, parsed, invocation);
  }
}

/** Runs a parsed command, prints failures, and returns the exit status. */
export async function runCommand(
  console: ConsoleContext,
  { spec, call, flags }: ParsedCommand,
  invocation: Pick<Session, "input" | "signal">,
): Promise<number> {
  const merged = { ...console.flags, ...flags };
  try {
    const session: Session = {
      ...invocation,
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
      const settings = { ...session.settings(), service: await findOnlyService(session) };
      return (await spec.run(call, { ...session, settings: () => settings })) ?? 0;
    }
  } catch (error) {
    return reportFailure({ ...console, flags: merged }, error);
  } finally {
    warnOfUnconfirmed({ ...console, flags: merged });
  }
}

/** Warns if hosts have not confirmed a change that the command made. Spec: COMMAND-2 */
function warnOfUnconfirmed({ state, screen, flags }: ConsoleContext): void {
  const unconfirmed = state.unconfirmed.splice(0);
  if (unconfirmed.length === 0) return;
  const risk = unconfirmed.includes(UNCONFIRMED_STANDBY) ? "a takeover would undo it" : "may not be in force there yet";
  const warning = `WARNING: not confirmed by ${sanitize([...new Set(unconfirmed)].join(", "))}. The change is stored, but ${risk}: \`ls\` shows why.`;
  screen.note(`${flags.json === true ? JSON.stringify({ unconfirmed }) : warning}\n`);
}

/** Runs the commands in turn, and stops at the first failure, because later ones may depend on it. */
export async function runScript(
  console: ConsoleContext,
  commands: AsyncIterable<string[]> | Iterable<string[]>,
  signal: AbortSignal,
): Promise<number> {
  for await (const args of commands) {
    const status = await runArgs(console, args, { input: "script", signal });
    if (status !== 0 || console.state.shouldExit || signal.aborted) return status;
  }
  return 0;
}

/** Prints a Failure and returns its exit status. Any other error is a bug, and is thrown again. */
export function reportFailure(console: Pick<ConsoleContext, "screen" | "flags">, error: unknown): number {
  if (!(error instanceof Failure)) throw error;
  console.screen.note(console.flags.json ? renderFailureJson(error.parts) : renderFailure(error.parts));
  return 1;
}

function warn({ screen, state }: ConsoleContext, warnings: readonly string[]): void {
  for (const warning of warnings.filter((each) => !state.warned.has(each))) {
    state.warned.add(warning);
    screen.note(`WARNING: ${sanitize(warning)}\n`);
  }
}

function once(make: () => ConsoleSettings): () => ConsoleSettings {
  let made: ConsoleSettings | null = null;
  return () => (made ??= make());
}
