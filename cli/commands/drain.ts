/** How `router HOST drain` and `datasource MEMBER drain` report sessions that remain open. */
import { pluralize } from "#shared/domain/plural.ts";
import { failure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CommandCall, OptionSpec } from "./command.ts";

export const STRICT: OptionSpec = {
  flags: "--strict",
  summary: "with `drain`: exit with status 1 if sessions may remain",
};

/** Throws a Failure if `--strict` is given to any command other than `drain`. */
export function parseStrict({ options, operands }: CommandCall): boolean {
  const isStrict = options["strict"] === true;
  if (isStrict && operands[1] !== "drain") throw failure("usage", "--strict belongs to `drain`", "leave it out");
  return isStrict;
}

export function warnOfSessions({ json, screen }: Session, name: string, count: number): void {
  if (json || count === 0) return;
  const remaining = pluralize(count, "session remains", "sessions remain");
  screen.note(`WARNING: ${name} is not drained: ${remaining}. Run the command again to wait longer.\n`);
}
