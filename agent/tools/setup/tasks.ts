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
