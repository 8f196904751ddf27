/** Formats the report of `rex coordinator check` as text. */
import { formatSeconds } from "#shared/domain/durations.ts";
import { formatTable } from "../render/columns.ts";
import type { CheckLine, CheckVerdict } from "./verdict.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export interface CheckReport {
  url: string;
  timing: string | null;
  toleranceMs: { async: number; sync: number };
  like: string | null;
  verdict: CheckVerdict;
  lines: CheckLine[];
  leftovers: { name: string; isDeleted: boolean }[];
}

const HEADER = ["", "milliseconds", "count", "median", "longest", "limit", "margin", "the limit is"];
const NUMBER_COLUMNS = [2, 3, 4, 5, 6];

export function renderCheck({ url, timing, toleranceMs, like, verdict, lines, leftovers }: CheckReport): string {
  const settings = like === null ? `timing '${timing}'` : `the settings of '${like}'`;
  const rows = lines.flatMap(({ latency: l, ...line }) =>
    l
      ? [
          [
            formatVerdict(line),
            line.what,
            ...[l.count, l.medianMs, l.longestMs, l.limitMs, l.marginMs].map(String),
            l.setting,
          ],
        ]
      : [],
  );
  const table = formatTable([HEADER, ...rows], { alignRight: NUMBER_COLUMNS }).map((line) => line.trimEnd());
  const findings = lines.filter((line) => line.latency === null || line.verdict !== "ok");
  const conclusion = {
    ok: `From this host the coordinator fits ${settings}.`,
    warning: `From this host the coordinator fits ${settings}, with warnings.`,
    failed: `From this host the coordinator does NOT fit ${settings}.`,
  };
  return [
    `Coordinator ${url}, with simulated agents and servers`,
    "",
    ...(rows.length === 0 ? [] : [...table, ""]),
    ...findings.map((line, index) => {
      // Consecutive lines with the same remedy show it only once, after the last of them.
      const remedy =
        line.remedy === "" || line.remedy === findings[index + 1]?.remedy ? "" : `\n         -> ${line.remedy}`;
      return `${formatVerdict(line)}  ${line.what}: ${sanitize(line.detail)}${remedy}`;
    }),
    "",
    ...leftovers.map(({ name, isDeleted }) =>
      isDeleted
        ? `Deleted ${name}, which an earlier check had left.`
        : `${name} belongs to another check. If that was killed, a check deletes it after an hour.`,
    ),
    `With ${settings} a host may be silent for ${formatSeconds(toleranceMs.async)}, and under sync for ${formatSeconds(toleranceMs.sync)}.`,
    conclusion[verdict],
    "",
  ].join("\n");
}

function formatVerdict({ verdict }: Pick<CheckLine, "verdict">): string {
  return verdict.toUpperCase().padEnd("WARNING".length);
}
