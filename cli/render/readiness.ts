/** What `why` and `validate` print. */
import type { Readiness } from "#shared/protocol/readiness.ts";
import { plain } from "./plain.ts";
import { bulleted } from "./problems.ts";

type Outlook = Omit<Readiness, "findings" | "ready">;

/** What a failover would do now, then each member on its own. */
export function renderOutlook({ detail, remedy, members }: Outlook, width: number): string {
  const summary = bulleted([{ detail, remedy }], width, "");
  return [...summary, ...(members.length === 0 ? [] : [""]), ...bulleted(members, width), ""].join("\n");
}

/** The findings, or that there are none, and then the warnings. */
export function renderReadiness({ dataservice, detail, findings, warnings = [] }: Readiness, width: number): string {
  const ready = `${plain(dataservice)} is ready for a failover. ${plain(detail)}`;
  const verdict = findings.length === 0 ? [ready] : linesOf(findings, width);
  return [...verdict, ...(warnings.length === 0 ? [] : ["", "WARNINGS:", ...linesOf(warnings, width)]), ""].join("\n");
}

/** The remedy of a host's check is printed as `rex agent --check` prints it: on one line, so that it can be copied. */
function linesOf(findings: Readiness["findings"], width: number): string[] {
  return findings.flatMap(({ check, detail, remedy }) =>
    check === undefined || remedy === ""
      ? bulleted([{ detail, remedy }], width)
      : [...bulleted([{ detail, remedy: "" }], width), `  -> ${plain(remedy)}`],
  );
}
