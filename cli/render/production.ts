/** Renders the part of `validate --production` that follows the findings. */
import { allCommands, type ProductionItem, type ShellCommand } from "#shared/domain/production.ts";
import { bulleted } from "./problems.ts";
import { plain } from "./text.ts";

/** The host is shown as a shell comment, so that the whole line can be pasted. */
export const shellLine = ({ host, line }: ShellCommand): string =>
  plain(host === null ? line : `${line}   # on ${host}`);

export function renderProduction(
  service: string,
  items: readonly (ProductionItem & { isExcepted: boolean })[],
  width: number,
): string {
  const open = items.filter(({ lacks, isExcepted }) => lacks !== null && !isExcepted);
  const rows = items.flatMap((item) => {
    const isOpen = open.includes(item);
    const verdict = item.lacks === null ? "ok" : isOpen ? "LACKING" : "excepted";
    const sentence = bulleted([{ detail: `${item.topic}: ${verdict}. ${item.detail}`, remedy: "" }], width);
    return [...sentence, ...(isOpen ? item.commands.map((command) => `  -> ${shellLine(command)}`) : [])];
  });
  const topics = open.map(({ topic }) => topic).join(", ");
  const verdict = open.length === 0 ? "lacks nothing for production." : `still lacks: ${topics}.`;
  const commands = open.length > 1 ? allCommands(open) : [];
  const list = commands.length > 0 ? ["Run these in order, with your own values for the words in capitals:"] : [];
  const lines = ["", "FOR PRODUCTION:", ...rows, "", plain(`${service} ${verdict}`), ...list];
  return `${[...lines, ...commands.map((command) => `  ${shellLine(command)}`)].join("\n")}\n`;
}
