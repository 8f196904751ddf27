/** What setup leaves to the operator. */
import { SetupError } from "../../os/file-changes.ts";

/** What only a person can do: the reason, and the lines to write or to type. */
export interface Task {
  why: string;
  lines: string[];
  /** Everything works without it, but better with it. */
  isAdvice?: boolean;
  /** The requirement that it is about, so that a later step which meets it can drop the task. */
  requirement?: string;
}

/** The tasks as people read them: each reason, and under it what to write or to type. */
export function taskLines(tasks: readonly Task[]): string[] {
  return tasks.flatMap(({ why, lines }) => [`  ${why}${lines.length > 0 ? ":" : ""}`, ...lines.map(indented)]);
}

export function indented(line: string): string {
  return `      ${line}`;
}

export function unfitError(server: string, tasks: readonly Task[]): SetupError {
  return new SetupError([`${server} cannot be taken over as it is. Nothing was changed.`, ...taskLines(tasks)]);
}
