/** Renders the checklist that `validate --production` adds to the output of `validate`. */
import { mergeProductionCommands, type ProductionItem, UNKNOWN_LACK } from "#shared/domain/production.ts";
import { bulleted } from "./problems.ts";
import { shellLine } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const isUnknown = ({ lacks }: ProductionItem): boolean => lacks === UNKNOWN_LACK;

function describeVerdict(missing: readonly ProductionItem[], isReady: boolean): string {
  const [lacking, unknown] = [false, true].map((wanted) =>
    missing.flatMap((item) => (isUnknown(item) === wanted ? item.topic : [])).join(", "),
  );
  const doubt = unknown ? ` Not known: ${unknown}.` : "";
  if (lacking) return `still lacks: ${lacking}.${doubt}`;
  if (unknown) return `is not known to be ready for production.${doubt}`;
  return isReady
    ? "lacks nothing for production."
    : "is not ready for production until the findings above are resolved.";
}

export function renderProduction(
  { dataservice, ready }: { dataservice: string; ready: boolean },
  items: readonly (ProductionItem & { isExcepted: boolean })[],
  width: number,
): string {
  const missing = items.filter(({ lacks, isExcepted }) => lacks !== null && !isExcepted);
  const rows = items.flatMap((item) => {
    const isMissing = missing.includes(item);
    const verdict = item.lacks === null ? "ok" : !isMissing ? "excepted" : isUnknown(item) ? "UNKNOWN" : "LACKING";
    const sentence = bulleted([{ detail: `${item.topic}: ${verdict}. ${item.detail}`, remedy: "" }], width);
    return [...sentence, ...(isMissing ? item.commands.map((command) => `  -> ${shellLine(command)}`) : [])];
  });
  const commands = missing.length > 1 ? mergeProductionCommands(missing) : [];
  const list = commands.length > 0 ? ["Run these in order, with your own values for the words in capitals:"] : [];
  const lines = [
    "",
    "FOR PRODUCTION:",
    ...rows,
    "",
    sanitize(`${dataservice} ${describeVerdict(missing, ready)}`),
    ...list,
  ];
  return `${[...lines, ...commands.map((command) => `  ${shellLine(command)}`)].join("\n")}\n`;
}
