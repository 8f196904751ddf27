/**
 * The text below the status screen. Scripts rely on the screen's exact bytes, so this is separate. Empty if nothing is
 * wrong or unusual.
 */
import type { Status } from "#shared/protocol/api.ts";
import { plain } from "./plain.ts";
import { renderProblems } from "./problems.ts";

/** The problems, and what durability promises, unless that is nothing. `width` is the length of a line. */
export function renderBeside({ founding, durability, problems }: Status, width: number): string {
  // An older coordinator reports no problems, but does say what the founding waits for.
  const wrong =
    problems === undefined && founding !== null
      ? `Not founded yet: ${plain(founding.detail)}.\n`
      : renderProblems(problems ?? [], width);
  // Before the founding there is no commit for which anything could be promised.
  const promised = founding !== null || isPlain(durability) ? "" : `Durability: ${promiseOf(durability)}.\n`;
  return wrong + (wrong !== "" && promised !== "" ? "\n" : "") + promised;
}

function isPlain({ mode, goal, settled }: Status["durability"]): boolean {
  return mode === "async" && goal === "async" && settled;
}

function promiseOf({ mode, goal, k, members, settled, doubt }: Status["durability"]): string {
  if (doubt?.kind === "broken") return `sync is not kept, and a failover may lose commits: ${plain(doubt.detail)}`;
  if (doubt && k > 0) return `sync is ordered, and not observed now: ${plain(doubt.detail)}`;
  const now = mode === "async" ? "async" : syncOf(k, members, settled);
  if (goal !== mode) return `${now}; it is being changed to ${goal}`;
  // Commits that were acknowledged before the change need a read quorum until every replica has them.
  return mode === "async" && !settled ? "async; what was acknowledged while it was sync is still looked after" : now;
}

function syncOf(k: number, members: readonly string[], isSettled: boolean): string {
  if (k === 0) return "sync, but no replica acknowledges: a failover may lose commits";
  const who = `sync, ${k} of ${members.join(", ")} acknowledge every commit`;
  return isSettled ? who : `${who}; others may still be asked about earlier ones`;
}
