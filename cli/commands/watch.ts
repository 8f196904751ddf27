import { computePauseMs } from "#shared/domain/pauses.ts";
import { type Status, zStatus } from "#shared/protocol/api.ts";
import { followEvents, STREAMED_STATUS_TIMEOUT_MS } from "#shared/protocol/follow-events.ts";
import { createEventLog } from "../event-stream.ts";
import { Failure } from "../failure.ts";
import { poll } from "../poll.ts";
import { renderStatus, fetchStatus } from "../status.ts";
import { renderStatusNotes } from "../render/problems.ts";
import { renderFailure, renderFailureJson } from "../render/failure.ts";
import { getClient, requireService, type Session } from "../session.ts";
import { parseSeconds } from "../settings.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands, optionText } from "./operands.ts";

const CLEAR_SCREEN = "\u001b[H\u001b[2J\u001b[3J";
const DELAYED = "No live status arrives, so this may be a minute old. To ask more often, give --interval.\n";
const MAX_PAUSE_MS = 60_000;
/** Events come in bursts, and one request covers those of this time. */
const DEBOUNCE_MS = 100;

/** Repeats `ls`. */
export const WATCH: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "watch",
  summary: "show `ls` again whenever it changes, until Ctrl-C",
  details: [
    "On a terminal the screen is redrawn; into a pipe or file each changed screen is written once (with --json one status a line).",
    "A coordinator that does not answer is asked again, less and less often; what was seen last stays.",
  ],
  example: "watch --interval 5",
  options: [
    { flags: "--interval <seconds>", summary: "ask this often, instead of following the coordinator's live stream" },
  ],
  run: async (call, session) => {
    expectNoOperands(call, WATCH);
    const text = optionText(call, "interval");
    const intervalMs = text === undefined ? null : parseSeconds("--interval", text, 0);
    const ended = new AbortController();
    try {
      await new Watcher({ ...session, signal: AbortSignal.any([session.signal, ended.signal]) }).run(intervalMs);
    } finally {
      ended.abort();
    }
  },
};

/** Shows each status that the event stream brings, and requests one after an event or when the stream brings none. */
class Watcher {
  readonly #session: Session;
  #last: Frame = { text: "", notes: "" };
  /** When something last showed that the coordinator works, by `performance.now()`. The pauses grow from then on. */
  #quietSinceMs = performance.now();
  #dueMs = 0;
  #isFollowing = false;

  constructor(session: Session) {
    this.#session = session;
  }

  /** Runs until Ctrl-C. With `intervalMs`, it only polls. */
  async run(intervalMs: number | null): Promise<void> {
    const { signal } = this.#session;
    // The stream moves `#dueMs` in both directions, so it is checked often. That makes no request.
    await poll(() => (performance.now() < this.#dueMs ? undefined : this.#refresh(intervalMs)), {
      until: () => signal.aborted,
      intervalMs: () => Math.max(0, Math.min(DEBOUNCE_MS, this.#dueMs - performance.now())),
      signal,
    });
  }

  async #refresh(intervalMs: number | null): Promise<void> {
    this.#dueMs = Infinity;
    const frame = await nextFrame(this.#session, this.#last);
    const nowMs = performance.now();
    const isLive = intervalMs === null && !frame.hasFailed;
    if (intervalMs !== null && !frame.hasFailed) this.#quietSinceMs = nowMs;
    if (isLive && !this.#isFollowing) void this.#follow();
    const pauseMs = computePauseMs(nowMs - this.#quietSinceMs, intervalMs ?? STREAMED_STATUS_TIMEOUT_MS, MAX_PAUSE_MS);
    const isDelayed = isLive && pauseMs > STREAMED_STATUS_TIMEOUT_MS && !this.#session.json;
    this.#show(isDelayed ? { ...frame, notes: frame.notes + DELAYED } : frame);
    this.#dueMs = Math.min(this.#dueMs, nowMs + pauseMs);
  }

  /** Never rejects: the next request for the status reports an error, or calls this again. */
  async #follow(): Promise<void> {
    const session = this.#session;
    this.#isFollowing = true;
    try {
      const { last } = await getClient(session).events(requireService(session), Number.MAX_SAFE_INTEGER);
      const events = followEvents(
        createEventLog(session, (status) => this.#onStreamedStatus(status)),
        last,
      );
      while (await events.next()) [this.#quietSinceMs, this.#dueMs] = [performance.now(), 0];
    } catch {
      this.#isFollowing = false;
    }
  }

  #onStreamedStatus(json: unknown): void {
    const status = zStatus.safeParse(json).data;
    // An older status was held back by a proxy. If instead the clock was set back, the next request shows that.
    if (!status || status.wallMs < (this.#last.wallMs ?? 0)) return;
    this.#show(buildFrame(this.#session, status));
    this.#quietSinceMs = performance.now();
    if (this.#dueMs > 0) this.#dueMs = this.#quietSinceMs + STREAMED_STATUS_TIMEOUT_MS;
  }

  #show(frame: Frame): void {
    show(this.#session, frame, this.#last);
    this.#last = frame;
  }
}

/**
 * One refresh: the rendered status, and the notes for standard error, which list problems or say why no newer status
 * could be fetched.
 */
interface Frame {
  text: string;
  notes: string;
  /** When the coordinator built the status. */
  wallMs?: number | undefined;
  hasFailed?: true;
}

function buildFrame(session: Session, status: Status): Frame {
  const { wallMs } = status;
  if (session.json) return { text: `${JSON.stringify(status)}\n`, notes: "", wallMs };
  return { text: renderStatus(status, session), notes: renderStatusNotes(status, session.screen.width()), wallMs };
}

async function nextFrame(session: Session, last: Frame): Promise<Frame> {
  try {
    return buildFrame(session, await fetchStatus(session));
  } catch (error) {
    if (session.signal.aborted) return last;
    if (!(error instanceof Failure) || !error.parts.retryable) throw error;
    return {
      ...last,
      notes: session.json ? renderFailureJson(error.parts) : renderFailure(error.parts),
      hasFailed: true,
    };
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
