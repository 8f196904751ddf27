/** Renders the checklist that `validate --production` adds to the output of `validate`. */
import { mergeProductionCommands, type ProductionItem, type ShellCommand } from "#shared/domain/production.ts";
import { bulleted } from "./problems.ts";
import { sanitize } from "./text.ts";

/** The host is shown as a shell comment, so that the whole line can be pasted. */
export const shellLine = ({ host, line }: ShellCommand): string =>
  sanitize(host === null ? line : `${line}   # on ${host}`);

export function renderProduction(
  service: string,
  items: readonly (ProductionItem & { isExcepted: boolean })[],
  width: number,
): string {
  const missing = items.filter(({ lacks, isExcepted }) => lacks !== null && !isExcepted);
  const rows = items.flatMap((item) => {
    const isMissing = missing.includes(item);
    const verdict = item.lacks === null ? "ok" : isMissing ? "LACKING" : "excepted";
    const sentence = bulleted([{ detail: `${item.topic}: ${verdict}. ${item.detail}`, remedy: "" }], width);
    return [...sentence, ...(isMissing ? item.commands.map((command) => `  -> ${shellLine(command)}`) : [])];
  });
  const topics = missing.map(({ topic }) => topic).join(", ");
  const verdict = missing.length === 0 ? "lacks nothing for production." : `still lacks: ${topics}.`;
  const commands = missing.length > 1 ? mergeProductionCommands(missing) : [];
  const list = commands.length > 0 ? ["Run these in order, with your own values for the words in capitals:"] : [];
  const lines = ["", "FOR PRODUCTION:", ...rows, "", sanitize(`${service} ${verdict}`), ...list];
  return `${[...lines, ...commands.map((command) => `  ${shellLine(command)}`)].join("\n")}\n`;
}
