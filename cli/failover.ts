/**
 * Sends the `failover` command. A failover to another site may have to wait for proof that the old primary has stopped
 * writing, and may need the operator to accept a loss of data.
 */
import type { OperationStatus, CommandRequest } from "#shared/protocol/api.ts";
import { Failure, failure } from "./failure.ts";
import { followOperation } from "./follow.ts";
import { confirmExpert, isYes } from "./submit.ts";
import { poll } from "./poll.ts";
import { withProgress } from "./progress.ts";
import { getClient, requireService, type Session } from "./session.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

type FailoverCommand = Extract<CommandRequest, { command: "failover" }>;

/**
 * How long to retry while the coordinator waits for proof that the old primary has stopped writing. It is longer than a
 * lease under every timing.
 */
const PROOF_TIMEOUT_MS = 25_000;
const RETRY_INTERVAL_MS = 1_000;

export async function failOver(session: Session, command: FailoverCommand): Promise<void> {
  const service = requireService(session);
  await confirmExpert(session, "failover");
  await followOperation(session, await sendWithConsent(session, service, command));
}

/**
 * Sends the command. If the coordinator refuses because data would be lost, asks the operator and sends it again. The
 * consent covers only the loss that was shown, so the question is repeated if the loss has grown meanwhile.
 */
async function sendWithConsent(session: Session, service: string, command: FailoverCommand): Promise<OperationStatus> {
  const send = () => getClient(session).command(service, command);
  try {
    return await withProgress(session, "asking for the failover", retryUntilProof(session, send));
  } catch (error) {
    const { ask, write } = session.screen;
    // --yes does not count as consent here, because the operator typed it before seeing how much would be lost.
    if (!isRefusal(error, "loss-not-accepted") || !ask || session.json || session.isAssumingYes) throw error;
    // Within the active site there is no amount to accept, and the operator must type `--accept-loss`.
    const acceptLoss = error.parts.loss;
    if (!acceptLoss) throw error;
    write(`\nWARNING: ${sanitize(error.parts.detail)}, or answer here.\n\n`);
    if (!isYes(await ask("Do you accept this loss? (y/n)> ")))
      throw failure("not-confirmed", "'failover' was not carried out", "");
    return sendWithConsent(session, service, { ...command, acceptLoss });
  }
}

async function retryUntilProof({ signal }: Session, send: () => Promise<OperationStatus>): Promise<OperationStatus> {
  const attempt = async (): Promise<OperationStatus | Failure> => {
    if (signal.aborted) throw failure("interrupted", "'failover' was not carried out", "");
    return send().catch((error: unknown) => {
      if (isRefusal(error, "proof-awaited")) return error;
      throw error;
    });
  };
  const endMs = performance.now() + PROOF_TIMEOUT_MS;
  const result = await poll(attempt, {
    until: (each) => !(each instanceof Failure),
    intervalMs: RETRY_INTERVAL_MS,
    endMs,
  });
  if (result instanceof Failure) throw result;
  return result;
}

function isRefusal(error: unknown, code: string): error is Failure {
  return error instanceof Failure && error.parts.code === code;
}
