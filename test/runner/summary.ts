/** The last lines of a run. Of a long output often only the end is kept, so what failed stands there by name. */

export const REPORT_VARIABLE = "INTERREX_REPORT";
const SLOWEST = 25;

export interface FileOutcome {
  file: string;
  ms: number;
  passed: number;
  /** A line each: where it stands, and what it said first. */
  failures: string[];
  skipped: string[];
}

export interface Circumstances {
  /** Whether arguments chose the tests: the others count as skipped. */
  isChosen: boolean;
  isCi: boolean;
  /** What this machine lacks, each with the line that installs it. */
  lacking: string[];
  /** Files whose skipped tests the gate runs afterwards, as root. */
  leftToRoot: string[];
}

/** A failure that belongs to no test. */
export function failureOf(file: string, why: string): FileOutcome {
  return { file, ms: 0, passed: 0, failures: [`${file}: ${why}`], skipped: [] };
}

export function skipOf(file: string): FileOutcome {
  return { file, ms: 0, passed: 0, failures: [], skipped: ["all of its tests"] };
}

export function summaryOf(
  outcomes: FileOutcome[],
  { isChosen, isCi, lacking, leftToRoot }: Circumstances,
): { lines: string[]; isGreen: boolean } {
  const passed = outcomes.reduce((sum, outcome) => sum + outcome.passed, 0);
  const failures = outcomes.flatMap((outcome) => outcome.failures);
  const skipped = outcomes.flatMap(({ file, skipped: names }) => names.map((name) => `${file} > ${name}`));
  const isSkipRefused = isCi && outcomes.some((each) => each.skipped.length > 0 && !leftToRoot.includes(each.file));
  const slowest = outcomes.toSorted((a, b) => b.ms - a.ms).slice(0, SLOWEST);
  return {
    lines: [
      ...(outcomes.length > 1
        ? ["the slowest files:", ...slowest.map(({ file, ms }) => `${(ms / 1_000).toFixed(0).padStart(5)} s  ${file}`)]
        : []),
      ...(isChosen ? [] : skipped.map((name) => `skipped: ${name}`)),
      ...(skipped.length > 0 ? lacking : []),
      ...(isSkipRefused ? ["with CI=true nothing may be skipped"] : []),
      ...failures.map((line) => `failed: ${line}`),
      `${passed} passed, ${failures.length} failed${skipped.length > 0 ? `, ${skipped.length} skipped` : ""}`,
    ],
    isGreen: passed > 0 && failures.length === 0 && !isSkipRefused,
  };
}
