/** Decides when the agent must refuse to start a server, because the start would ruin a restore or never finish. */
import { join } from "node:path";
import type { ServerReport, ProblemReport } from "#shared/domain/messages.ts";
import { START_REFUSED } from "#shared/domain/engines.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal } from "../../refusal.ts";
import { problemReport } from "../../engine.ts";
import type { PostgresOptions } from "../options.ts";
import { isLabelInDoubt, INTERRUPTED_LABEL, labelIdentity, recordLabel } from "./backup-label.ts";
import { removeRecoverySignal, findPendingRecoveryTarget } from "./recovery-target.ts";

/**
 * The files of a server that has just died are not read for this long, because clients are waiting for the failover.
 */
const FIRST_CHECK_MS = 1_000;
/**
 * A `backup_label` that appears this soon after the server was last seen as a primary was written by that server,
 * because nobody restores a backup that fast.
 */
const RECENTLY_PRIMARY_MS = 2_000;

/** Returns why the agent must not start this server, and the remedy, or null if it may start. Spec: OPEN-4 */
export function findStartBlocker(options: PostgresOptions): { detail: string; remedy: string } | null {
  const target = findPendingRecoveryTarget(options);
  if (target) {
    return {
      detail: `a restore to ${target.name} = '${target.value}' is not finished, and a start by the agent would replay WAL beyond that target`,
      remedy: `Stop the agent, and start the server yourself until it has reached the target and is promoted. To replay all WAL instead, remove ${target.name} from its configuration.`,
    };
  }
  if (!isLabelInDoubt(options)) return null;
  return {
    detail: `${join(options.dataDirectory, "backup_label")} is from pg_start_backup, and the agent has not seen whether this server wrote it`,
    remedy: `If this server was killed during a backup, rename the file to ${INTERRUPTED_LABEL}. If this is a restored backup, keep it, and delete postmaster.pid.`,
  };
}

/**
 * Throws the Refusal `start-refused` if the server must not be started. A restart must call this before it stops the
 * server.
 */
export function assertStartable(options: PostgresOptions): void {
  const blocker = findStartBlocker(options);
  if (blocker) throw new Refusal(START_REFUSED, `${blocker.detail}. ${blocker.remedy}`);
}

/**
 * Runs after each probe. It records a running primary's `backup_label`, and reports why a stopped server is not being
 * started.
 */
export class StartWatch {
  readonly #options: PostgresOptions;
  /** The identity of the last recorded label, or null before the first probe of a primary. */
  #label: string | null = null;
  #wasPrimary = new Deadline(0);
  #firstCheck: Deadline | null = null;

  constructor(options: PostgresOptions) {
    this.#options = options;
  }

  /**
   * Returns why a stopped server must not be started, or null. Never throws: if a file cannot be read, the attempt to
   * start reports that.
   */
  update(report: ServerReport): ProblemReport | null {
    try {
      const isPrimary = report.state === "running" && report.writable;
      // A primary may have a `recovery.signal` from before its adoption, which would keep it from starting again.
      if (isPrimary && this.#wasPrimary.isExpired) removeRecoverySignal(this.#options.dataDirectory);
      if (isPrimary) this.#wasPrimary = new Deadline(RECENTLY_PRIMARY_MS);
      // The label is also recorded just after the primary has died, because a backup may have begun between the last
      // probe and its death.
      if (!this.#wasPrimary.isExpired) this.#recordLabel();
      if (report.state === "stopped" || (report.state === "running" && !isPrimary)) this.#wasPrimary = new Deadline(0);
      this.#firstCheck = report.state === "stopped" ? (this.#firstCheck ?? new Deadline(FIRST_CHECK_MS)) : null;
      const blocker = this.#firstCheck?.isExpired === true ? findStartBlocker(this.#options) : null;
      if (blocker === null) return null;
      return {
        ...problemReport("start-refused", `its server is not started: ${blocker.detail}.`),
        remedy: blocker.remedy,
      };
    } catch {
      return null;
    }
  }

  #recordLabel(): void {
    const label = labelIdentity(this.#options.dataDirectory);
    if (label !== this.#label) recordLabel(this.#options, label);
    this.#label = label;
  }
}
