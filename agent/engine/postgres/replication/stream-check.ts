/**
 * Finds out why a standby is not streaming. Its WAL receiver starts and fails every few seconds, and only the server
 * log says why. So the agent requests the same stream from the upstream to see the error, and disconnects if the stream
 * starts.
 */
import { type Endpoint, isInRecovery, type ProblemReport } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { type Observation, DELAYED_REPLICA_PROBLEM, problemReport } from "../../engine.ts";
import { getErrorCode, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { Deadline, OutOfTime } from "../../../os/deadline.ts";
import { parseIdentifySystem } from "../probe/query.ts";

/** How long to wait before the first check. A WAL receiver that is only restarting is back by then. */
const GRACE_MS = 3_000;
const CHECK_EVERY_MS = 10_000;
const QUERY_TIMEOUT_MS = 2_000;
/** An upstream that rejects a stream sends its error within this time. */
const REJECTION_WAIT_MS = 500;
/**
 * The SQLSTATE for a slot that is already active. Either the standby is streaming after all, or its broken stream has
 * not timed out yet, or a copy of the standby uses the slot.
 */
const IN_USE = "55006";
/** The SQLSTATEs for a slot that does not exist, or whose WAL is gone. */
const SLOT_MISSING = /^(42704|55000)$/;

const NO_ANSWER = "does not answer";

export interface StreamCheckOptions {
  getTarget: (upstream: Endpoint) => ConnectionTarget;
  /** The server log, which has the errors of the WAL receiver. */
  logFile: string;
  /** Whether replay is waiting for `recovery_min_apply_delay`. The server starts no WAL receiver during that wait. */
  isReplayDelayed: () => boolean;
  /** Called if the upstream does not have the server's slot, or another standby is using it. */
  onSlotUnavailable: () => void;
}

export class StreamCheck {
  readonly #options: StreamCheckOptions;
  #sinceMs: number | null = null;
  #lastCheckMs = Number.NEGATIVE_INFINITY;
  #connection: ServerConnection | null = null;
  #problem: ProblemReport | null = null;
  #wasInUse = false;

  constructor(options: StreamCheckOptions) {
    this.#options = options;
  }

  /**
   * Takes an observation, and returns why the standby is not streaming once that is known. The check runs in the
   * background, so this never blocks.
   */
  update({ report, receiver, position }: Observation, slot: string): ProblemReport | null {
    const { configured, streaming } = receiver;
    if (!isInRecovery(report) || streaming || !configured) return this.#reset();
    if (!position) {
      this.#reset();
      return this.#options.isReplayDelayed() ? DELAYED_REPLICA_PROBLEM : null;
    }
    const nowMs = performance.now();
    this.#sinceMs ??= nowMs;
    const isDue =
      nowMs - this.#sinceMs >= GRACE_MS && nowMs - this.#lastCheckMs >= (this.#wasInUse ? GRACE_MS : CHECK_EVERY_MS);
    if (isDue && !this.#connection) {
      this.#lastCheckMs = nowMs;
      void this.#check(configured, { position, slot });
    }
    return this.#problem;
  }

  close(): void {
    this.#reset();
  }

  #reset(): null {
    this.#sinceMs = null;
    this.#lastCheckMs = Number.NEGATIVE_INFINITY;
    this.#problem = null;
    this.#wasInUse = false;
    this.#connection?.discard();
    this.#connection = null;
    return null;
  }

  async #check(upstream: Endpoint, stream: { position: Position; slot: string }): Promise<void> {
    const connection = new ServerConnection(this.#options.getTarget(upstream));
    this.#connection = connection;
    const { onSlotUnavailable } = this.#options;
    const reason = await findStreamError(connection, { ...stream, onSlotUnavailable });
    connection.discard();
    if (this.#connection !== connection) return;
    this.#connection = null;
    // The slot was in use at two checks in a row. The upstream would have dropped a broken stream by now, so a copy of
    // this standby must be using it. This standby then streams without the slot, so that the upstream sees both streams
    // and detects the copy. Spec: SYNC-10
    if (reason === "" && this.#wasInUse) onSlotUnavailable();
    this.#wasInUse = reason === "";
    if (reason === null && this.#options.isReplayDelayed()) {
      this.#problem = DELAYED_REPLICA_PROBLEM;
      return;
    }
    const from = `${upstream.host}:${upstream.port}`;
    const detail =
      reason === null
        ? `${from} would let it stream; its error log says why it does not: ${this.#options.logFile}`
        : `${from}${reason === NO_ANSWER ? "" : ":"} ${reason}`;
    this.#problem = reason === "" ? null : problemReport("not-streaming", detail);
  }
}

/**
 * The first and the longest interval between two attempts to use the slot again. It grows, because each failed attempt
 * writes an error to the upstream's log.
 */
const SLOT_TRIAL_MS = { first: 5_000, longest: 60_000 };
/**
 * A lagging standby does not switch slots. Its new stream would start at the replay position, and the slot may no
 * longer retain that WAL.
 */
const MAX_LATENCY_MS = 1_000;

/**
 * Finds out when a standby that streams without a slot can use its own slot again. It does not try that while its
 * replay is late, or in MAINTENANCE. Spec: SLOT-1
 */
export class SlotTrial {
  readonly #getTarget: StreamCheckOptions["getTarget"];
  #pause: Deadline | null = null;
  #pauseMs = SLOT_TRIAL_MS.first;

  constructor(getTarget: StreamCheckOptions["getTarget"]) {
    this.#getTarget = getTarget;
  }

  /**
   * Whether the slot `own` exists on the upstream and is inactive. Returns false while no attempt is due. Never
   * rejects.
   */
  async isFree({ receiver, position, latencyMs }: Observation, slots: { used: string; own: string }): Promise<boolean> {
    if (slots.used !== "") [this.#pause, this.#pauseMs] = [null, SLOT_TRIAL_MS.first];
    if (slots.used !== "" || !receiver.streaming || !receiver.configured || !position) return false;
    this.#pause ??= new Deadline(this.#pauseMs);
    if (!this.#pause.isExpired || latencyMs === null || latencyMs > MAX_LATENCY_MS) return false;
    this.#pauseMs = Math.min(2 * this.#pauseMs, SLOT_TRIAL_MS.longest);
    this.#pause = new Deadline(this.#pauseMs);
    const connection = new ServerConnection(this.#getTarget(receiver.configured));
    const reason = await findStreamError(connection, { position, slot: slots.own, onSlotUnavailable: () => {} });
    connection.discard();
    return reason === null;
  }
}

/**
 * Tries to stream from `position`. Returns null if that works, an empty string if the slot is in use, and otherwise the
 * reason. Never rejects.
 */
async function findStreamError(
  connection: ServerConnection,
  { position, slot, onSlotUnavailable }: { position: Position; slot: string; onSlotUnavailable: () => void },
): Promise<string | null> {
  const deadline = new Deadline(QUERY_TIMEOUT_MS);
  try {
    const identity = await connection.queryWithin("IDENTIFY_SYSTEM", deadline.remainingMs);
    const systemId = String(identity[0]?.["systemid"]);
    if (systemId !== position.systemId) return `it is another system: ${systemId}, not ${position.systemId}`;
    const newest = parseIdentifySystem(identity)?.timeline ?? 0;
    if (newest < position.timeline) return `its timeline ${newest} is older than ${position.timeline}, which is here`;
    const slotClause = slot === "" ? "" : `SLOT "${slot}" `;
    await connection.tryStream(
      `START_REPLICATION ${slotClause}PHYSICAL ${position.lsn} TIMELINE ${position.timeline}`,
      REJECTION_WAIT_MS,
    );
    return null;
  } catch (error) {
    if (getErrorCode(error) === IN_USE) return "";
    if (slot !== "" && SLOT_MISSING.test(getErrorCode(error))) onSlotUnavailable();
    if (error instanceof OutOfTime) return NO_ANSWER;
    return error instanceof Error ? error.message : String(error);
  }
}
