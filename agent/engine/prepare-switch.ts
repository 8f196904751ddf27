/**
 * Prepares a primary for a switch, while clients still work normally: handles long transactions, and prepares the stop.
 */
import type { SwitchStopOptions, Transaction, TransactionOrder } from "#shared/domain/messages.ts";
import { LONG_TRANSACTION_MS, buildTransactionsReport } from "#shared/domain/transactions.ts";
import { Deadline } from "../os/deadline.ts";
import type { Driver, OpenTransactions, TaskContext } from "./driver.ts";
import type { EngineOutcome } from "./engine.ts";
import { assertNotCancelled, Refusal } from "./refusal.ts";
import { until } from "../os/wait.ts";

const POLL_EVERY_MS = 100;

/**
 * Carries out `order`, the coordinator's instruction for long transactions, and prepares the stop. The instruction
 * `terminate` only terminates them, and records each in `terminated`, even if it fails part-way. A later
 * `await-rollback` waits for the sessions in that list.
 *
 * On MariaDB and MySQL a transaction that is already committing is not terminated, unless too few replicas stream to
 * acknowledge it. On any engine, one that is reported as terminated may have committed just after it was listed.
 * Spec: SWITCH-10
 */
export async function prepareSwitch(
  driver: Driver,
  task: TaskContext,
  {
    order,
    terminated,
    stop,
  }: { order: TransactionOrder | undefined; terminated: Transaction[]; stop: SwitchStopOptions },
): Promise<EngineOutcome> {
  const { deadline } = task;
  if (order?.kind === "wait") {
    const left = await driver.withTransactions(deadline, (open) => waitForLongTransactions(open, task, order.forMs));
    const old = olderThan(order.minAgeMs, left);
    if (old.length > 0) return { ok: true, ...buildTransactionsReport(old) };
  }
  if (order?.kind === "terminate") {
    await driver.withTransactions(deadline, async (open) => {
      const old = olderThan(order.minAgeMs, await open.list());
      // Sessions that are committing are not terminated. Their commits would still complete, and no sooner, but their
      // clients would get an error.
      const committing = new Set(await open.committing?.());
      for (const transaction of old.filter(({ session }) => !committing.has(session))) {
        assertNotCancelled(task);
        await open.terminate(transaction.session);
        terminated.push(transaction);
      }
    });
    return { ok: true };
  }
  if (order?.kind === "await-rollback") {
    const sessions = new Set(terminated.map(({ session }) => session));
    await driver.withTransactions(deadline, (open) => waitForRollbacks(open, task, sessions, order.forMs));
  }
  assertNotCancelled(task);
  await driver.prepareStop(task, stop);
  if (order) return { ok: true };
  const all = await driver.withTransactions(deadline, (open) => open.list());
  return { ok: true, ...buildTransactionsReport(olderThan(LONG_TRANSACTION_MS, all)) };
}

/** Waits up to `forMs` for long transactions to end, and returns those that are left. */
function waitForLongTransactions(open: OpenTransactions, task: TaskContext, forMs: number): Promise<Transaction[]> {
  const wait = new Deadline(forMs);
  return until({ everyMs: POLL_EVERY_MS }, async () => {
    assertNotCancelled(task);
    const long = olderThan(LONG_TRANSACTION_MS, await open.list());
    return (long.length === 0 || wait.isExpired) && long;
  });
}

async function waitForRollbacks(
  open: OpenTransactions,
  task: TaskContext,
  sessions: Set<number>,
  forMs: number,
): Promise<void> {
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(forMs), signal: task.signal };
  const haveEnded = async (): Promise<boolean> => {
    const [all, committing] = [await open.list(), new Set(await open.committing?.())];
    const isLongCommit = ({ session, ageMs }: Transaction) => committing.has(session) && ageMs >= LONG_TRANSACTION_MS;
    return !all.some((each) => sessions.has(each.session) || isLongCommit(each));
  };
  if (await until(pollOptions, haveEnded)) return;
  assertNotCancelled(task);
  throw new Refusal("sessions-left", "a transaction is still rolling back or committing: switch again after that");
}

function olderThan(ms: number, transactions: Transaction[]): Transaction[] {
  return transactions.filter(({ ageMs }) => ageMs >= ms);
}
