/**
 * Finds out why a standby is not streaming. Its WAL receiver starts and fails every few seconds, and only the server
 * log says why. So the agent requests the same stream from the upstream to see the error, and disconnects if the stream
 * starts.
 */
import { type Endpoint, isInRecovery, type ProblemReport } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { type Observation, AWAITS_ITS_DELAY, problemReport } from "../../engine.ts";
import { codeOf, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { Deadline, OutOfTime } from "../../../os/deadline.ts";
import { pointOf } from "../probe/query.ts";

/** How long to wait before the first check. A WAL receiver that is only restarting is back by then. */
const TIMEOUT_MS = 3_000;
const ASK_EVERY_MS = 10_000;
const ASK_MS = 2_000;
/** An upstream that rejects a stream sends its error within this time. */
const REFUSAL_MS = 500;
/**
 * The slot is active. Either the standby is streaming after all, or its broken stream has not timed out yet, or a copy
 * of the standby uses the slot.
 */
const IN_USE = "55006";
/** The slot does not exist, or the WAL that it retained is gone. */
const SLOT_LACKING = /^(42704|55000)$/;

const NO_ANSWER = "does not answer";

export interface StreamCheckOptions {
  targetOf: (upstream: Endpoint) => ConnectionTarget;
  /** The server log, which has the errors of the WAL receiver. */
  logFile: string;
  /** Whether replay is waiting for `recovery_min_apply_delay`. The server starts no WAL receiver during that wait. */
  isReplayDelayed: () => boolean;
  /** Called if the upstream does not have the server's slot, or another standby is using it. */
  onSlotLacking: () => void;
}

export class StreamCheck {
  readonly #options: StreamCheckOptions;
  #sinceMs: number | null = null;
  #askedMs = Number.NEGATIVE_INFINITY;
  #connection: ServerConnection | null = null;
  #found: ProblemReport | null = null;
  #wasInUse = false;

  constructor(options: StreamCheckOptions) {
    this.#options = options;
  }

  /**
   * Takes an observation, and returns why the standby is not streaming once that is known. The check runs in the
   * background, so this never blocks.
   */
  after({ report, receiver, position }: Observation, slot: string): ProblemReport | null {
    const { configured, streaming } = receiver;
    if (!isInRecovery(report) || streaming || !configured) return this.#forget();
    if (!position) {
      this.#forget();
      return this.#options.isReplayDelayed() ? AWAITS_ITS_DELAY : null;
    }
    const nowMs = performance.now();
    this.#sinceMs ??= nowMs;
    const isDue =
      nowMs - this.#sinceMs >= TIMEOUT_MS && nowMs - this.#askedMs >= (this.#wasInUse ? TIMEOUT_MS : ASK_EVERY_MS);
    if (isDue && !this.#connection) {
      this.#askedMs = nowMs;
      void this.#ask(configured, { position, slot });
    }
    return this.#found;
  }

  close(): void {
    this.#forget();
  }

  #forget(): null {
    this.#sinceMs = null;
    this.#askedMs = Number.NEGATIVE_INFINITY;
    this.#found = null;
    this.#wasInUse = false;
    this.#connection?.discard();
    this.#connection = null;
    return null;
  }

  async #ask(upstream: Endpoint, stream: { position: Position; slot: string }): Promise<void> {
    const connection = new ServerConnection(this.#options.targetOf(upstream));
    this.#connection = connection;
    const { onSlotLacking } = this.#options;
    const why = await whyNot(connection, { ...stream, onSlotLacking });
    connection.discard();
    if (this.#connection !== connection) return;
    this.#connection = null;
    // The upstream would have dropped a broken stream by now, so a foreign standby must be using the slot. Once this
    // standby streams without it, the upstream sees both and detects the foreign one. Spec: SYNC-10
    if (why === "" && this.#wasInUse) onSlotLacking();
    this.#wasInUse = why === "";
    if (why === null && this.#options.isReplayDelayed()) {
      this.#found = AWAITS_ITS_DELAY;
      return;
    }
    const from = `${upstream.host}:${upstream.port}`;
    const detail =
      why === null
        ? `${from} would let it stream; its error log says why it does not: ${this.#options.logFile}`
        : `${from}${why === NO_ANSWER ? "" : ":"} ${why}`;
    this.#found = why === "" ? null : problemReport("not-streaming", detail);
  }
}

/** The interval grows, because each failed attempt writes an error to the upstream's log. */
const SLOT_TRIAL_MS = { first: 5_000, longest: 60_000 };
/**
 * A lagging standby does not switch slots. Its new stream would start at the replay position, and the slot may no
 * longer retain that WAL.
 */
const MAX_LATENCY_MS = 1_000;

/** Finds out when a standby that streams without a slot can use its own slot again. Spec: SLOT-1 */
export class SlotTrial {
  readonly #targetOf: StreamCheckOptions["targetOf"];
  #pause: Deadline | null = null;
  #pauseMs = SLOT_TRIAL_MS.first;

  constructor(targetOf: StreamCheckOptions["targetOf"]) {
    this.#targetOf = targetOf;
  }

  /**
   * Whether the slot `own` exists on the upstream and is inactive. Returns false while no attempt is due. Never
   * rejects.
   */
  async isFree({ receiver, position, latencyMs }: Observation, slots: { used: string; own: string }): Promise<boolean> {
    if (slots.used !== "") [this.#pause, this.#pauseMs] = [null, SLOT_TRIAL_MS.first];
    if (slots.used !== "" || !receiver.streaming || !receiver.configured || !position) return false;
    this.#pause ??= new Deadline(this.#pauseMs);
    if (!this.#pause.isOver || latencyMs === null || latencyMs > MAX_LATENCY_MS) return false;
    this.#pauseMs = Math.min(2 * this.#pauseMs, SLOT_TRIAL_MS.longest);
    this.#pause = new Deadline(this.#pauseMs);
    const connection = new ServerConnection(this.#targetOf(receiver.configured));
    const why = await whyNot(connection, { position, slot: slots.own, onSlotLacking: () => {} });
    connection.discard();
    return why === null;
  }
}

/**
 * Tries to stream from `position`. Returns null if that works, an empty string if the slot is in use, and otherwise the
 * reason. Never rejects.
 */
async function whyNot(
  connection: ServerConnection,
  { position, slot, onSlotLacking }: { position: Position; slot: string; onSlotLacking: () => void },
): Promise<string | null> {
  const deadline = new Deadline(ASK_MS);
  try {
    const identity = await connection.askWithin("IDENTIFY_SYSTEM", deadline.remainingMs);
    const systemId = String(identity[0]?.["systemid"]);
    if (systemId !== position.systemId) return `it is another system: ${systemId}, not ${position.systemId}`;
    const newest = pointOf(identity)?.timeline ?? 0;
    if (newest < position.timeline) return `its timeline ${newest} is older than ${position.timeline}, which is here`;
    const by = slot === "" ? "" : `SLOT "${slot}" `;
    await connection.tryStream(
      `START_REPLICATION ${by}PHYSICAL ${position.lsn} TIMELINE ${position.timeline}`,
      REFUSAL_MS,
    );
    return null;
  } catch (error) {
    if (codeOf(error) === IN_USE) return "";
    if (slot !== "" && SLOT_LACKING.test(codeOf(error))) onSlotLacking();
    if (error instanceof OutOfTime) return NO_ANSWER;
    return error instanceof Error ? error.message : String(error);
  }
}
