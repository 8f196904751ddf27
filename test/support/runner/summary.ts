/**
 * Formats the last lines of a run. Often only the end of a long output is kept, so the failed tests are listed there by
 * name.
 */

export const REPORT_VARIABLE = "INTERREX_REPORT";
const SLOWEST = 5;

export interface FileOutcome {
  file: string;
  ms: number;
  passed: number;
  /** One line for each failure: the test's name, and the first line of its error. */
  failures: string[];
  skipped: string[];
}

export interface SummaryContext {
  /** Whether arguments selected the tests. The tests that were not selected then count as skipped. */
  isChosen: boolean;
  isCi: boolean;
  /** A line for each tool that is missing on this machine, with the command that installs it. */
  lacking: string[];
  /** Files whose skipped tests the gate runs afterwards, as root. */
  leftToRoot: string[];
}

/** A failure that belongs to no test. */
export function failedOutcome(file: string, why: string): FileOutcome {
  return { file, ms: 0, passed: 0, failures: [`${file}: ${why}`], skipped: [] };
}

/** One line for the files of a job. */
export function formatJobResult(outcomes: FileOutcome[]): string {
  const failed = outcomes.filter(({ failures }) => failures.length > 0).map(({ file }) => file);
  if (failed.length > 0) return `FAILED ${failed.join(" ")}`;
  const result = outcomes.some(({ passed }) => passed > 0) ? "ok" : "skipped";
  const seconds = outcomes.reduce((sum, { ms }) => sum + ms, 0) / 1_000;
  const more = outcomes.length > 1 ? ` and ${outcomes.length - 1} more` : "";
  return `${result} ${seconds.toFixed(0)} s ${outcomes[0]?.file}${more}`;
}

export function formatCounts(outcomes: FileOutcome[]): string {
  const sum = (count: (outcome: FileOutcome) => number) => outcomes.reduce((total, each) => total + count(each), 0);
  const skips = sum(({ skipped }) => skipped.length);
  const counts = `${sum(({ passed }) => passed)} passed, ${sum(({ failures }) => failures.length)} failed`;
  return skips > 0 ? `${counts}, ${skips} skipped` : counts;
}

export function buildSummary(
  outcomes: FileOutcome[],
  { isChosen, isCi, lacking, leftToRoot }: SummaryContext,
): { lines: string[]; isGreen: boolean } {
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
      formatCounts(outcomes),
    ],
    isGreen: outcomes.some(({ passed }) => passed > 0) && failures.length === 0 && !isSkipRefused,
  };
}
