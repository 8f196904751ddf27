/**
 * State that the probe tracks across its queries: whether the server accepts connections, how long commits wait, and
 * whether the SQL thread is stopped.
 */
import { connect } from "node:net";
import { createConnection } from "mysql2";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { AcceptWatch } from "../../watches.ts";
import type { ConnectionTarget, Row } from "../connection/connection.ts";
import { problemReport } from "../../engine.ts";
import { awakeMs } from "../../../os/awake-clock.ts";

/**
 * Checks that the server accepts connections. A login must run to its end, whether it is accepted or refused. The
 * server's greeting is not enough, because a lock on the account tables can block the login after it. Spec: FENCE-8
 */
export function watchListener({ at, user, password, takesKey = false }: ConnectionTarget): AcceptWatch {
  return new AcceptWatch({
    // The check runs rarely, because a login costs more than a probe. It is not needed to notice a suspended server:
    // that stops all threads, so the probe fails too.
    everyMs: 30_000,
    dial: (onEnd) => {
      const stream = connect("socketPath" in at ? { path: at.socketPath } : at).unref();
      stream.on("error", onEnd).once("close", onEnd);
      try {
        const login = { user, password: password(), allowPublicKeyRetrieval: takesKey };
        const connection = createConnection({ ...at, ...login, stream, connectTimeout: 0, disableEval: true });
        connection.on("error", () => stream.destroy());
        connection.connect((loginError) => {
          onEnd();
          if (loginError) stream.destroy();
          else connection.end();
        });
      } catch {
        // The probe reports an unreadable password file.
        stream.destroy();
      }
      return () => stream.destroy();
    },
  });
}

/**
 * Measures how long a primary's commits have been waiting for its disk. A server whose disk hangs responds to every
 * query, but completes no write.
 *
 * A commit counts as waiting if two probes see it and the binary log has not grown in between. A very large transaction
 * also takes long, but makes the log grow. Commits that wait for a lock or for a replica are not counted, because the
 * process list shows them in another state. Spec: FENCE-2
 */
export class CommitWatch {
  /** When each statement was first seen committing, by its id. */
  #since = new Map<string, number>();
  #log = "";
  /** Since when the primary has been unresponsive; null if it responds, or was not a primary. */
  #silentSince: number | null = null;
  #isPrimary = false;

  /**
   * Records a primary's committing statements, and the state of its newest log file. Returns the longest wait in
   * milliseconds, or null if no commit has been waiting.
   */
  recordCommitting(statements: readonly string[], log: string): number | null {
    this.#isPrimary = true;
    this.#silentSince = null;
    const nowMs = awakeMs();
    const before = this.#log === log ? this.#since : new Map<string, number>();
    this.#log = log;
    this.#since = new Map(statements.map((statement) => [statement, before.get(statement) ?? nowMs]));
    const longestMs = nowMs - Math.min(nowMs, ...this.#since.values());
    return longestMs > 0 ? Math.round(longestMs) : null;
  }

  /**
   * Restarts all timers, because one commit was seen to make progress. The other commits, and the probe, may be queued
   * behind it.
   */
  recordProgress(): void {
    this.#silentSince = null;
    for (const statement of this.#since.keys()) this.#since.set(statement, awakeMs());
  }

  /**
   * Records that the server did not respond, and returns for how many milliseconds; null if it is not a primary. The
   * clients of such a primary are blocked too.
   */
  recordNoResponse(): number | null {
    if (!this.#isPrimary) return null;
    this.#silentSince ??= awakeMs();
    return Math.round(awakeMs() - this.#silentSince);
  }

  /** Resets the timers. Call this when no primary runs, or when it runs and refuses the agent. */
  forget(): void {
    this.#since.clear();
    this.#silentSince = null;
  }

  /** Call this when the server is a replica, or has exited. */
  end(): void {
    this.forget();
    this.#isPrimary = false;
  }
}

export class StoppedApplier {
  #isStopped = false;

  /**
   * Reports an SQL thread that was stopped without an error. `isAtRest` says that the agent did not touch the threads
   * while `replica` was read.
   *
   * The report begins only while the I/O thread runs, because both threads are normally stopped after a server start.
   * Once it has begun, it continues even if an election stops the I/O thread. Spec: CHOOSE-4
   */
  findProblems(replica: Row | undefined, isAtRest: boolean): ProblemReport[] {
    if (replica?.["Slave_SQL_Running"] !== "No" || Number(replica["Last_SQL_Errno"]) !== 0) this.#isStopped = false;
    else if (isAtRest && replica["Slave_IO_Running"] !== "No") this.#isStopped = true;
    return this.#isStopped ? [problemReport("replay-paused", "its SQL thread is stopped")] : [];
  }

  forget(): void {
    this.#isStopped = false;
  }
}
