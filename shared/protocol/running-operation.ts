/** Describes the running operation, for `ls` and the status page. */
import { formatCopyProgress } from "../domain/copy-progress.ts";
import { formatTransactionLines } from "../domain/transactions.ts";
import type { Status } from "./api.ts";

export interface OperationText {
  sentence: string;
  sessions: string[];
}

/** Says what the operation waits for. If that is not known, it names the step. */
export function describeOperation(operation: NonNullable<Status["operation"]>): OperationText {
  const { op, kind, step, waitsFor, copy, transactions } = operation;
  const doing = waitsFor === undefined ? `is at the step '${step}'` : `waits for ${waitsFor}`;
  const sentence = `Operation ${op} (${kind}) ${doing}${copy ? `: ${formatCopyProgress(copy)}` : ""}.`;
  if (!transactions) return { sentence, sessions: [] };
  return {
    sentence: `${sentence} When the wait began, these were open:`,
    sessions: formatTransactionLines(transactions),
  };
}
