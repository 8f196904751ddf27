/** Fetches and draws the status, and waits for a change in it. */
import { computePauseMs } from "#shared/domain/pauses.ts";
import type { Status, DatasourceStatus } from "#shared/protocol/api.ts";
import { pause, poll } from "./poll.ts";
import { PLAIN_LS, renderDatasource, renderLs } from "./render/ls.ts";
import { getClient, requireService, type Session } from "./session.ts";
import { failure } from "./failure.ts";
import { withProgress } from "./progress.ts";
import { styleText } from "node:util";

/** Fetches the current status, and remembers the members' names for completion. */
export async function fetchStatus(session: Session): Promise<Status> {
  const status = await getClient(session).status(requireService(session));
  session.state.members = status.datasources.map(({ member }) => member);
  return status;
}

/** Returns the datasource with this name. Throws a Failure that lists the members if there is none. */
export function requireDatasource({ dataservice, datasources }: Status, name: string): DatasourceStatus {
  const datasource = datasources.find(({ member }) => member === name);
  if (datasource) return datasource;
  const known = datasources.map(({ member }) => member).join(", ");
  throw failure("usage", `'${name}' is not a member of '${dataservice}'`, `its members are ${known}`);
}

/**
 * Renders the status, in colour if the screen supports it. With `isPart`, it renders only the boxes of the datasources.
 */
export function renderStatus(status: Status, session: Session, isPart = false): string {
  const options = session.screen.hasColour ? { ...PLAIN_LS, paint: colour } : PLAIN_LS;
  if (!isPart) return renderLs(status, options);
  return status.datasources.map((datasource) => renderDatasource(datasource, status.dataservice, options)).join("");
}

const MIN_POLL_MS = 500;
const MAX_POLL_MS = 10_000;

export interface StatusCondition {
  /** Names the awaited thing in the progress line. */
  what: string;
  isDone: (status: Status) => boolean;
  /** The default is the time that --wait sets. */
  withinMs?: number | undefined;
}

/** Polls until `isDone` accepts a status, and returns that status. Returns null after `withinMs`. */
export async function waitForStatus(
  session: Session,
  { what, isDone, withinMs = session.settings().followMs }: StatusCondition,
): Promise<Status | null> {
  const startedMs = performance.now();
  const endMs = startedMs + withinMs;
  const { signal } = session;
  const intervalMs = (): number =>
    Math.min(
      computePauseMs(performance.now() - startedMs, MIN_POLL_MS, MAX_POLL_MS),
      Math.max(0, endMs - performance.now()),
    );
  const attempt = async (): Promise<Status | null> => {
    if (signal.aborted)
      throw failure(
        "interrupted",
        "the console has stopped waiting; the command continues without it",
        "`ls` shows the progress",
      );
    const status = await fetchStatus(session);
    return isDone(status) ? status : null;
  };
  const wait = async (): Promise<Status | null> => {
    // Pauses before the first request. An agent receives a command with its next poll, and reports the result only with
    // the poll after that.
    await pause(intervalMs(), signal);
    return poll(attempt, { until: (status) => status !== null, intervalMs, endMs, signal });
  };
  return withProgress(session, `waiting for ${what}`, wait());
}

type Word = DatasourceStatus["status"];

const COLOURS = { ok: "green", diminished: "yellow", warn: "yellow", critical: "red", shunned: "magenta" } as const;

/** Wraps `text` in the ANSI colour codes for the status `word`. */
export function colour(word: Word, text: string): string {
  return styleText(COLOURS[word], text, { validateStream: false });
}
