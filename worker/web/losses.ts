/** Summarizes lost writes in one line, which a phone can show without scrolling. */
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { IncidentLine } from "#shared/protocol/incidents.ts";

export type ProblemLine = NonNullable<Status["problems"]>[number];

interface LossLine {
  tone: "good" | "warn" | "bad";
  text: string;
}

/**
 * Agents of all versions report the number of lost commits only in the text of their report. If this pattern does not
 * match, the number is left out.
 */
const COUNT_PATTERN = /(?:at least )?\d+ (?:commit|errant transaction)s?\b/;
/** Older incidents are not shown. */
const RECENT_MS = 86_400_000;

const VERDICTS: Record<IncidentLine["loss"]["verdict"], LossLine> = {
  none: { tone: "good", text: "Nothing was lost" },
  unknown: { tone: "warn", text: "Not known yet whether writes were lost" },
  possible: { tone: "warn", text: "Writes may have been lost" },
  certain: { tone: "bad", text: "Writes were lost" },
};

/** Summarizes the problem `writes-lost`. */
export function summarizeLossProblem({ severity, facts = {} }: ProblemLine): LossLine {
  const list = (name: string): string[] => [facts[name] ?? []].flat().map(String);
  const { tone, text } = VERDICTS[severity === "critical" ? "certain" : "possible"];
  const counts = list("reports").flatMap((report) => COUNT_PATTERN.exec(report)?.[0] ?? []);
  const losses = list("losses");
  // Commit counts are more useful than bytes of log, but are used only if every loss has one, so that no loss is
  // hidden.
  const amounts = counts.length > 0 && counts.length === losses.length ? counts : losses;
  const caveat = list("causes").length > 0 ? ". Its log may not hold them all" : "";
  const when = list("windows").length > 0 ? `, made ${list("windows").join(" and ")}` : "";
  return { tone, text: `${text} on ${list("writers").join(", ")}${when}: ${amounts.join(", and ")}${caveat}` };
}

/**
 * Returns the lines about lost writes: one for each loss that no operator has acknowledged. If it is not known yet
 * whether the last incident lost writes, a line that says so comes first. If there is no unacknowledged loss, the only
 * line says whether a recent incident lost writes.
 */
export function lossLines(status: Status, last: IncidentLine | null): LossLine[] {
  const { problems, wallMs, coordinator, writesInDoubt } = status;
  const losses = problems.filter(({ code }) => code === "writes-lost");
  const open = losses.map(summarizeLossProblem);
  if (!last || wallMs - (last.toWallMs ?? wallMs) > RECENT_MS) return open;
  const { tone, text } = VERDICTS[last.loss.verdict];
  const ongoing = { tone, text: `${text} in this incident` };
  if (last.loss.verdict === "unknown" && !losses.some(({ member }) => member === last.oldPrimary))
    return [ongoing, ...open.map((loss) => ({ tone: loss.tone, text: `Earlier: ${loss.text}` }))];
  if (open.length > 0) return open;
  // The last incident's good verdict says nothing about what may be happening now, or what another coordinator knows.
  const isCurrent = coordinator.state === "online" && (writesInDoubt === undefined || last.toWallMs === null);
  if (tone === "good" && !isCurrent) return [];
  if (last.toWallMs === null) return [ongoing];
  return [
    { tone, text: `${text} in the incident ${formatDurationInAnyUnit(Math.max(0, wallMs - last.toWallMs))} ago` },
  ];
}
