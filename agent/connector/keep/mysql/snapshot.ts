/**
 * Follows a MariaDB or MySQL session after its state was read, to tell whether that state is still the session's.
 * Prepared statements need no snapshot, because the connector follows them anyway. Spec: KEEP-8
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { MysqlActivity, SnapshotObserver } from "./activity.ts";
import type { Diagnostics } from "./diagnostics.ts";
import type { Loss } from "./losses.ts";
import type { PrivilegeProbes } from "./privileges.ts";
import type { StoredCode } from "./stored-code.ts";
import type { SystemVariables } from "./variables.ts";

export interface MysqlSessionState {
  /** DATABASE(), CURRENT_ROLE() and CURRENT_USER(). */
  identity: (string | null)[];
  privileges: PrivilegeProbes;
  system: SystemVariables;
  userVariables: string[];
  /**
   * The assignments to run last: the settings that `SET_NEUTRAL_SQL` overrides, `last_insert_id`, the seeds of RAND(),
   * and `timestamp` if the session has fixed it.
   */
  last: string[];
  diagnostics: Diagnostics;
  losses: Loss[];
  code: StoredCode;
}

export class MysqlSnapshot implements SnapshotObserver {
  readonly state: MysqlSessionState;
  isStale = false;
  hasRun = false;
  #hasInserted = false;

  /** A pool resets a session and then sets it up as before. These SETs lead from a reset to this snapshot's state. */
  readonly #setsAfterReset: readonly string[] | null;
  /** Those of them that the session has not repeated since its last reset. */
  #missingSets: readonly string[] = [];
  #wasReset = false;

  constructor(state: MysqlSessionState, setsAfterReset: readonly string[] | null) {
    this.state = state;
    this.#setsAfterReset = setsAfterReset;
  }

  recordReset(): void {
    this.isStale ||= this.#setsAfterReset === null;
    this.#missingSets = this.#setsAfterReset ?? [];
    // The reset also clears LAST_INSERT_ID().
    this.#wasReset = this.#hasInserted = true;
  }

  recordStatement(plainCommand: string | null, text: string): void {
    if (text === this.#missingSets[0]) return void (this.#missingSets = this.#missingSets.slice(1));
    this.isStale ||= plainCommand === null;
    this.#hasInserted ||= plainCommand === "insert" || plainCommand === "replace";
  }

  /**
   * Returns why the session cannot continue from this snapshot, or null if it can. The answer is certain only if `code`
   * was read after the session's last request.
   */
  findBlocker({ history, isAutocommit, hasFailed }: MysqlActivity, code: StoredCode): CutReason | null {
    if (!this.hasRun) return null;
    if (this.#missingSets.length > 0) return "not-saved";
    // An error does not show whether its statement has begun a transaction.
    if (hasFailed && !isAutocommit) return "busy";
    const variables = this.state.system.session;
    // Pools turn autocommit off for each transaction and on again, and every response shows whether it is on.
    const hasOtherAutocommit = isAutocommit !== (variables.get("autocommit") === "ON");
    // Ordinary statements use these values up, or change them.
    const hasCounter = history.hasSeeded || (variables.get("gtid_next") ?? "AUTOMATIC") !== "AUTOMATIC";
    const needsInsertId = this.#hasInserted && (history.readsInsertId || variables.get("sql_auto_is_null") === "ON");
    return this.isStale || hasOtherAutocommit || hasCounter || needsInsertId || code.mayChangeState
      ? "not-saved"
      : null;
  }

  /**
   * Returns the state to restore. What the session's later statements have made unknown is marked as lost, so that a
   * request that reads it ends the session.
   */
  buildState({ history }: MysqlActivity, code: StoredCode): MysqlSessionState {
    const state = { ...this.state, code, system: { ...this.state.system, isStrict: true, wasReset: this.#wasReset } };
    if (!this.hasRun) return state;
    const losses = new Set<Loss>([...this.state.losses, "FOUND_ROWS()", "ROW_COUNT()", "@@last_gtid"]);
    if (history.mayHaveWarnings) losses.add("the warnings");
    if (this.#hasInserted) losses.add("LAST_INSERT_ID()");
    if (code.sequences.length > 0) losses.add("LASTVAL()");
    // With the old seeds, RAND() would repeat numbers that the session has already got.
    const last = this.state.last.filter((assignment) => !assignment.includes(".rand_seed"));
    return { ...state, last, losses: [...losses] };
  }
}
