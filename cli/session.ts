/** The context in which a command runs: the connection settings, the screen, and the modes that are switched on. */
import { createClient, type Client } from "./client.ts";
import { Failure, failure } from "./failure.ts";
import type { ConsoleSettings } from "./settings.ts";
import { buildUnconfiguredFailure } from "./unconfigured.ts";

/** The operator's terminal, or the pipes in its place. */
export interface Screen {
  /** Writes results to standard output. */
  write: (text: string) => void;
  /** Writes warnings and hints to standard error, so that scripts need not skip them. */
  note: (text: string) => void;
  isTerminal: boolean;
  /** Whether standard error is a terminal. */
  isNoteTerminal: boolean;
  /** The line width of standard error, in characters. */
  width: () => number;
  hasColour: boolean;
  /**
   * Asks a question and waits for a line. Resolves to null at the end of the input. `ask` itself is null if there is no
   * terminal to ask on.
   */
  ask: ((question: string) => Promise<string | null>) | null;
}

/** What a session keeps from one command to the next. */
export interface SessionState {
  isExpert: boolean;
  /** Set by `set force true`: forces every command that can be forced. */
  isForced: boolean;
  /** Set by `exit`. */
  shouldExit: boolean;
  /** Set by `use`, and then overrides the configured dataservice. Null after `cd ..`. */
  service?: string | null;
  /** The members in the latest status, for completion. */
  members: string[];
  /** The warnings that were already shown. Each is shown once. */
  warned: Set<string>;
  /** The hosts that have not confirmed a change that the current command made. */
  unconfirmed: string[];
}

export function createSessionState(): SessionState {
  return { isExpert: false, isForced: false, shouldExit: false, members: [], warned: new Set(), unconfirmed: [] };
}

export interface Session {
  screen: Screen;
  state: SessionState;
  /** Whether the command was typed at a prompt, read from a script, or given on the command line. */
  input: "prompt" | "script" | "command-line";
  json: boolean;
  isAssumingYes: boolean;
  /** Resolves the settings on first use, because `help` must work without any. */
  settings: () => ConsoleSettings;
  /** Fires when the operator interrupts the command. */
  signal: AbortSignal;
}

export function getClient(session: Session): Client {
  return createClient(session.settings(), session.signal, (hosts) => session.state.unconfirmed.push(...hosts));
}

/** Thrown if no dataservice is selected. `runCommand` then checks whether the coordinator has only one. */
export class NoService extends Failure {
  constructor(known: readonly string[] = []) {
    const there = known.length === 0 ? "" : `, and there are ${known.join(", ")}`;
    const remedy = "give --service, REX_SERVICE, or service in ~/.config/rex.toml; in a session, `use NAME`";
    super({ code: "usage", detail: `no dataservice is named${there}`, remedy, retryable: false });
  }
}

/**
 * Returns the selected dataservice, or throws `NoService`. Call it before prompting or printing anything, because
 * `runCommand` may then run the command again from the start.
 */
export function requireService(session: Session): string {
  const { service } = session.settings();
  if (service === null) throw new NoService();
  return service;
}

/** Returns the coordinator's only dataservice. Throws a Failure if it has several, or none. */
export async function findOnlyService(session: Session): Promise<string> {
  const { url, token } = session.settings();
  if (url === null) throw buildUnconfiguredFailure();
  if (token === null) throw new NoService();
  const known = await getClient(session).dataservices();
  const [only, second] = known;
  if (only === undefined)
    throw failure(
      "usage",
      "this coordinator has no dataservice",
      "make one with `rex create`, or bring back those of a backup with `rex coordinator restore FILE`",
    );
  if (second !== undefined) throw new NoService(known);
  return only;
}

/** Prints one JSON document on a line of its own. */
export function writeJson(session: Session, document: unknown): void {
  session.screen.write(`${JSON.stringify(document)}\n`);
}
