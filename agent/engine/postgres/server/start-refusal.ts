/** Starts that the agent refuses, because they would ruin a restore or never end. */
import { join } from "node:path";
import type { ServerReport, ProblemReport } from "#shared/domain/messages.ts";
import { START_REFUSED } from "#shared/domain/engines.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal } from "../../refusal.ts";
import { problemReport } from "../../engine.ts";
import type { PostgresOptions } from "../options.ts";
import { isLabelInDoubt, LABEL_ASIDE, labelIdentity, recordLabel } from "./backup-label.ts";
import { endRestore, pendingTarget } from "./recovery-target.ts";

/** The files of a server that has just died are not read: clients wait for its successor. */
const FIRST_CHECK_MS = 1_000;
/** Nobody restores a backup within this time. */
const JUST_NOW_MS = 2_000;

/** Why the agent does not start this server, and what to do; null if nothing stands in the way. Spec: OPEN-4 */
export function whyNoStart(options: PostgresOptions): { detail: string; remedy: string } | null {
  const target = pendingTarget(options);
  if (target) {
    return {
      detail: `a restore to ${target.name} = '${target.value}' is not finished, and a start by the agent would replay WAL beyond that target`,
      remedy: `Stop the agent, and start the server yourself until it has reached the target and is promoted. To replay all WAL instead, remove ${target.name} from its configuration.`,
    };
  }
  if (!isLabelInDoubt(options)) return null;
  return {
    detail: `${join(options.dataDirectory, "backup_label")} is from pg_start_backup, and the agent has not seen whether this server wrote it`,
    remedy: `If this server was killed during a backup, rename the file to ${LABEL_ASIDE}. If this is a restored backup, keep it, and delete postmaster.pid.`,
  };
}

/** Throws the Refusal `start-refused`. Also to be called before the stop of a restart. */
export function assertStartable(options: PostgresOptions): void {
  const why = whyNoStart(options);
  if (why) throw new Refusal(START_REFUSED, `${why.detail}. ${why.remedy}`);
}

/** Follows the probes: notes a running primary's `backup_label`, and says why a stopped server is not started. */
export class StartWatch {
  readonly #options: PostgresOptions;
  /** The label that was recorded last; null before the first probe of a primary. */
  #label: string | null = null;
  #wasPrimary = new Deadline(0);
  #firstCheck: Deadline | null = null;

  constructor(options: PostgresOptions) {
    this.#options = options;
  }

  /** Never throws: a start reports what cannot be read. */
  after(report: ServerReport): ProblemReport | null {
    try {
      const isPrimary = report.state === "running" && report.writable;
      // Earlier versions have adopted servers without this.
      if (isPrimary && this.#wasPrimary.isOver) endRestore(this.#options.dataDirectory);
      if (isPrimary) this.#wasPrimary = new Deadline(JUST_NOW_MS);
      // A backup may have begun between the last probe and the kill.
      if (!this.#wasPrimary.isOver) this.#noteLabel();
      if (report.state === "stopped" || (report.state === "running" && !isPrimary)) this.#wasPrimary = new Deadline(0);
      this.#firstCheck = report.state === "stopped" ? (this.#firstCheck ?? new Deadline(FIRST_CHECK_MS)) : null;
      const why = this.#firstCheck?.isOver === true ? whyNoStart(this.#options) : null;
      if (why === null) return null;
      return { ...problemReport("start-refused", `its server is not started: ${why.detail}.`), remedy: why.remedy };
    } catch {
      return null;
    }
  }

  #noteLabel(): void {
    const label = labelIdentity(this.#options.dataDirectory);
    if (label !== this.#label) recordLabel(this.#options, label);
    this.#label = label;
  }
}
