/** What the probe watches between its queries: the listening thread, waiting commits, the SQL thread. */
import { connect } from "node:net";
import { createConnection } from "mysql2";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { AcceptWatch } from "../../watches.ts";
import type { ConnectionTarget, Row } from "../connection/connection.ts";
import { problemReport } from "../../engine.ts";
import { awakeMs } from "../../../os/standstill.ts";

/**
 * The end of the login is the answer, also if that is a refusal: a lock on the accounts can stop it after the greeting.
 * Spec: FENCE-8
 */
export function watchListener({ at, user, password, takesKey = false }: ConnectionTarget): AcceptWatch {
  return new AcceptWatch({
    // A login costs more than a probe. A signal stops all threads, which the probe notices by itself.
    everyMs: 30_000,
    dial: (onEnd) => {
      const stream = connect("socketPath" in at ? { path: at.socketPath } : at).unref();
      stream.on("error", onEnd).once("close", onEnd);
      try {
        const login = { user, password: password(), allowPublicKeyRetrieval: takesKey };
        const connection = createConnection({ ...at, ...login, stream, connectTimeout: 0, disableEval: true });
        connection.on("error", () => stream.destroy());
        connection.connect((refusal) => {
          onEnd();
          if (refusal) stream.destroy();
          else connection.end();
        });
      } catch {
        // The probe reports a password that cannot be read.
        stream.destroy();
      }
      return () => stream.destroy();
    },
  });
}

/**
 * How long a primary's commits have been waiting for its disk. A server whose disk hangs answers every question, and
 * completes no write.
 *
 * Only commits that continue between two looks count, and only while the binary log does not grow: a very large transaction
 * takes long as well. Commits that wait for a lock or for a replica are in another state.
 * Spec: FENCE-2
 */
export class CommitWatch {
  /** Since when each statement has been seen to commit, by its number. */
  #since = new Map<string, number>();
  #log = "";
  /** Since when a primary has said nothing; null if it answers, or was no primary. */
  #silentSince: number | null = null;
  #isPrimary = false;

  /** A primary answers: the statements that are committing, and the state of its newest log file. Returns milliseconds. */
  committing(statements: readonly string[], log: string): number | null {
    this.#isPrimary = true;
    this.#silentSince = null;
    const nowMs = awakeMs();
    const before = this.#log === log ? this.#since : new Map<string, number>();
    this.#log = log;
    this.#since = new Map(statements.map((statement) => [statement, before.get(statement) ?? nowMs]));
    const longestMs = nowMs - Math.min(nowMs, ...this.#since.values());
    return longestMs > 0 ? Math.round(longestMs) : null;
  }

  /** A commit was seen to make progress. The others, and the probe, may be queued behind it. */
  progress(): void {
    this.#silentSince = null;
    for (const statement of this.#since.keys()) this.#since.set(statement, awakeMs());
  }

  /** The server says nothing. While a primary does, no client of it gets on either. */
  silent(): number | null {
    if (!this.#isPrimary) return null;
    this.#silentSince ??= awakeMs();
    return Math.round(awakeMs() - this.#silentSince);
  }

  /** No primary runs, or it lives and refuses the agent. */
  forget(): void {
    this.#since.clear();
    this.#silentSince = null;
  }

  /** The server is a replica, or has ended. */
  end(): void {
    this.forget();
    this.#isPrimary = false;
  }
}

export class StoppedApplier {
  #isStopped = false;

  /**
   * `isAtRest`: whether the agent left the threads alone while `replica` was read. Both threads are stopped after a start, too; but a
   * replica that was found so stays so when an election stops its receiver.
   * Spec: CHOOSE-4
   */
  troubles(replica: Row | undefined, isAtRest: boolean): ProblemReport[] {
    if (replica?.["Slave_SQL_Running"] !== "No" || Number(replica["Last_SQL_Errno"]) !== 0) this.#isStopped = false;
    else if (isAtRest && replica["Slave_IO_Running"] !== "No") this.#isStopped = true;
    return this.#isStopped ? [problemReport("replay-paused", "its SQL thread is stopped")] : [];
  }

  forget(): void {
    this.#isStopped = false;
  }
}
