/** The tasks that setup leaves to the operator. */
import { SetupError } from "../../os/file-changes.ts";

/** Something that only the operator can do: the reason, and the lines to write or to type. */
export interface Task {
  why: string;
  lines: string[];
  /** The task is only a recommendation: everything works without it. */
  isAdvice?: boolean;
  /** The code of the requirement concerned, so that a later step that meets it can drop the task. */
  requirement?: string;
}

/** Marks the task to restart a server, which puts all of setup's settings into effect. */
export const RESTART = "restart";
/** The requirements that such a restart meets, because setup has written their settings. */
const MET_BY_RESTART = new Set([RESTART, "server-reachable", "archive-mode"]);
/** The warnings that describe settings which wait for that restart. */
const PENDING_WARNINGS = new Set(["server-configuration", "rewind"]);

/** If the operator is asked for a restart, drops the other tasks that this restart settles. */
export function mergeRestarts(tasks: Task[]): Task[] {
  const restart = tasks.find(({ requirement }) => requirement === RESTART);
  const isSettled = ({ requirement = "", isAdvice }: Task): boolean =>
    MET_BY_RESTART.has(requirement) || (isAdvice === true && PENDING_WARNINGS.has(requirement));
  return restart ? [restart, ...tasks.filter((task) => !isSettled(task))] : tasks;
}

/** Formats tasks for printing: each reason, and below it the lines to write or to type. */
export function formatTasks(tasks: readonly Task[]): string[] {
  return tasks.flatMap(({ why, lines }) => [`  ${why}${lines.length > 0 ? ":" : ""}`, ...lines.map(indented)]);
}

export function indented(line: string): string {
  return `      ${line}`;
}

export function unfitError(server: string, tasks: readonly Task[]): SetupError {
  return new SetupError([`${server} cannot be taken over as it is. Nothing was changed.`, ...formatTasks(tasks)]);
}

export const NOT_REPLICATING =
  "WARNING: this server does not replicate, so its data grows stale. A removed member is admitted only after `rex agent setup --allow ADDRESS --apply` on the primary.\n";
