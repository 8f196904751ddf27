/** Renders the output of `config diff`. */
import type { Differences } from "#shared/protocol/differences.ts";
import { formatTable } from "./columns.ts";
import { EFFECT_TEXTS, labelDifference } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export function renderDifferences({ primary, members, allowed }: Differences): string {
  const width = Math.max(...members.map(({ member }) => member.length));
  const side = (member: string, value: string | null): string[] => [
    member,
    value === null ? "(none)" : value || "(empty)",
  ];
  const lines = members.flatMap((each) => {
    const { member, unread, differences } = each;
    const gap = unread === "" ? [] : [`The present configuration of ${member} is unknown: ${unread}.`];
    if (member === primary) return gap;
    if (!differences) return [...gap, `${member} was not compared with the primary ${primary}.`];
    const isOld = members.some((other) => [member, primary].includes(other.member) && other.unread !== "");
    const when = isOld ? ", by the last reports" : "";
    if (differences.length === 0) return [...gap, `${member} is configured like the primary ${primary}${when}.`];
    return [
      ...gap,
      `${member} differs from the primary ${primary}${when}:`,
      ...differences.flatMap((difference) => {
        const title = [labelDifference(each, difference), difference.name + EFFECT_TEXTS[difference.effect]];
        const sides = [side(primary, difference.onPrimary), side(member, difference.onMember)];
        const below = formatTable(sides, { minWidths: [width] }).map((line) => ["", line]);
        return formatTable([title, ...below], { indent: "  ", minWidths: ["allowed".length] });
      }),
    ];
  });
  if (allowed.length > 0) lines.push(`Allowed to differ: ${allowed.join(", ")}`);
  return lines.map((line) => `${sanitize(line)}\n`).join("");
}
