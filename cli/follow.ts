/** Follows an operation to its end. The operation runs in the coordinator, and continues if this console ends. */
import { formatCopyProgress } from "#shared/domain/copy-progress.ts";
import { computePauseMs } from "#shared/domain/pauses.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { Failure, failure, operationRemedy } from "./failure.ts";
import { poll } from "./poll.ts";
import { startProgress } from "./progress.ts";
import { getClient, requireService, writeJson, type Session } from "./session.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/**
 * How long each long-poll request waits for the operation to end, and so how often new lines appear. More frequent
 * requests would slow a switch down.
 */
const WAIT_MS = 250;
/** The minimum time between requests, for a coordinator that responds at once or is unreachable. */
const MIN_INTERVAL_MS = 100;
/** Both times grow up to this while no new line appears, because a rebuild may take hours. */
const MAX_INTERVAL_MS = 10_000;

/**
 * Follows `accepted` to its end, and prints its transcript as it grows. With --json it prints only the final operation.
 * Throws a Failure if the operation fails or times out, or on Ctrl-C. An operation that ends with `expectedCode` counts
 * as a success.
 */
export async function followOperation(session: Session, accepted: OperationStatus, expectedCode = ""): Promise<void> {
  const ended = await waitForOperation(
    session,
    accepted,
    session.json ? () => {} : (lines) => printLines(session, lines),
  );
  if (session.json) writeJson(session, ended);
  const { op, code } = ended;
  if (ended.state === "succeeded" || code === expectedCode) return;
  throw failure("operation-failed", `${describeOperation(ended)} failed: ${sanitize(code)}`, operationRemedy(code, op));
}

function describeOperation({ op, command }: OperationStatus): string {
  return `operation ${op} (${command})`;
}

/** Returns the text of the progress line. If the operation copies data, the text includes how much has been copied. */
function describeProgress(operation: OperationStatus): string {
  const { copy, unconfirmed } = operation;
  if (unconfirmed) return `${describeOperation(operation)}: waiting for ${unconfirmed.join(", ")}`;
  if (!copy) return describeOperation(operation);
  const { copiedBytes, totalBytes, leftMs } = copy;
  return `${describeOperation(operation)}: ${formatCopyProgress({ copiedBytes, totalBytes, leftMs })}`;
}

/** Polls the operation until it ends. `onLines` receives each transcript line once, in order. */
async function waitForOperation(
  session: Session,
  accepted: OperationStatus,
  onLines: (lines: string[]) => void,
): Promise<OperationStatus> {
  let [seen, current, copiedBytes, requestedMs] = [0, accepted, 0, 0];
  let deadlineMs = performance.now() + session.settings().followMs;
  let quietSinceMs = performance.now();
  const growMs = (minMs: number): number =>
    computePauseMs(performance.now() - quietSinceMs, minMs, Math.min(MAX_INTERVAL_MS, deadlineMs - performance.now()));
  using progress = startProgress(session, () => describeProgress(current));
  const showChanges = (): void => {
    // The deadline restarts whenever more data has been copied, so that the console waits for a copy of any size.
    if ((current.copy?.copiedBytes ?? 0) > copiedBytes) {
      copiedBytes = current.copy?.copiedBytes ?? 0;
      deadlineMs = performance.now() + session.settings().followMs;
    }
    const fresh = current.transcript.slice(seen);
    // It also restarts with each step of a configuration change, whose duration grows with the number of members.
    // Every step of an upgrade ends by itself, however long a rehearsal or the statistics take.
    if ((fresh.length > 0 && current.command?.startsWith("config")) || current.command?.startsWith("upgrade"))
      deadlineMs = performance.now() + session.settings().followMs;
    if (fresh.length > 0) {
      quietSinceMs = performance.now();
      progress.clear();
      onLines(fresh);
    }
    seen = Math.max(seen, current.transcript.length);
  };
  const refresh = async (): Promise<void> => {
    requestedMs = performance.now();
    current = await fetchOperation(session, current, growMs(WAIT_MS));
    showChanges();
  };
  const isOver = (): boolean => current.state !== "running" || performance.now() >= deadlineMs;
  const intervalMs = (): number => Math.max(0, requestedMs + growMs(MIN_INTERVAL_MS) - performance.now());
  showChanges();
  if (!isOver()) await poll(refresh, { until: isOver, intervalMs, signal: session.signal });
  if (current.state === "running") throw stillRunningFailure(session, current);
  return current;
}

function printLines(session: Session, lines: string[]): void {
  session.screen.write(lines.map((line) => `${sanitize(line)}\n`).join(""));
}

/**
 * Fetches the operation. After a retryable error it returns the previous state, so that the caller retries until its
 * deadline.
 */
async function fetchOperation(session: Session, current: OperationStatus, maxWaitMs: number): Promise<OperationStatus> {
  try {
    const waitMs = Math.min(maxWaitMs, Math.floor(session.settings().requestTimeoutMs / 2));
    return await getClient(session).operation(requireService(session), current.op, waitMs);
  } catch (error) {
    if (session.signal.aborted) throw interruptedFailure(current);
    if (error instanceof Failure && error.parts.retryable) return current;
    throw error;
  }
}

function interruptedFailure(operation: OperationStatus): Failure {
  return failure(
    "interrupted",
    `${describeOperation(operation)} continues without this console`,
    followUpRemedy(operation),
  );
}

function stillRunningFailure(session: Session, operation: OperationStatus): Failure {
  const waitedS = session.settings().followMs / 1_000;
  const detail = `${describeOperation(operation)} has not ended within ${waitedS} s; it continues`;
  return failure("operation-still-running", detail, followUpRemedy(operation));
}

function followUpRemedy({ op }: OperationStatus): string {
  return `see it with \`rex operations ${op}\`, and end it with \`rex cancel\``;
}
