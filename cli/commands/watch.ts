import { Failure } from "../failure.ts";
import { poll } from "../poll.ts";
import { renderStatus, fetchStatus } from "../status.ts";
import { renderStatusNotes } from "../render/problems.ts";
import { renderFailure, renderFailureJson } from "../render/failure.ts";
import type { Session } from "../session.ts";
import { parseSeconds } from "../settings.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands, optionText } from "./operands.ts";

const CLEAR_SCREEN = "\u001b[H\u001b[2J\u001b[3J";
const DEFAULT_INTERVAL_S = 1;

/** Repeats `ls`. */
export const WATCH: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "watch",
  summary: "show `ls` again whenever it changes, until Ctrl-C",
  details: [
    "On a terminal the screen is redrawn; into a pipe or file each changed screen is written once (with --json one status a line).",
    "A coordinator that does not answer is asked again; what was seen last stays.",
  ],
  example: "watch --interval 5",
  options: [{ flags: "--interval <seconds>", summary: "how often to ask (default 1)" }],
  run: async (call, session) => {
    expectNoOperands(call, WATCH);
    const intervalMs = parseSeconds("--interval", optionText(call, "interval"), DEFAULT_INTERVAL_S);
    let last: Frame = { text: "", notes: "" };
    const refresh = async (): Promise<void> => {
      const frame = await nextFrame(session, last);
      show(session, frame, last);
      last = frame;
    };
    await poll(refresh, { until: () => session.signal.aborted, intervalMs, signal: session.signal });
  },
};

/**
 * One refresh: the rendered status, and the notes for standard error, which list problems or say why no newer status
 * could be fetched.
 */
interface Frame {
  text: string;
  notes: string;
}

async function nextFrame(session: Session, last: Frame): Promise<Frame> {
  try {
    const status = await fetchStatus(session);
    if (session.json) return { text: `${JSON.stringify(status)}\n`, notes: "" };
    return { text: renderStatus(status, session), notes: renderStatusNotes(status, session.screen.width()) };
  } catch (error) {
    if (session.signal.aborted) return last;
    if (!(error instanceof Failure) || !error.parts.retryable) throw error;
    return { text: last.text, notes: session.json ? renderFailureJson(error.parts) : renderFailure(error.parts) };
  }
}

/** Prints what has changed since the last frame. A terminal is cleared, so everything is printed again. */
function show(session: Session, { text, notes }: Frame, last: Frame): void {
  const { screen } = session;
  if (text === last.text && notes === last.notes) return;
  const isRedrawn = screen.isTerminal && !session.json;
  if (isRedrawn) screen.write(`${CLEAR_SCREEN}${text}`);
  else if (text !== last.text) screen.write(text);
  if (isRedrawn || notes !== last.notes) screen.note(notes);
}
