/** Draws the medians of a comparison as bars, as an SVG that suits light and dark pages. */

export interface Bar {
  /** The heading under which the bar stands. */
  group: string;
  label: string;
  seconds: number;
  /** Whether it is the one that the others are compared with. */
  isOwn: boolean;
}

const WIDTH = 720;
const LABEL_WIDTH = 350;
const VALUE_WIDTH = 60;
const ROW = 22;
const HEADING = 34;

const STYLE = `
  text { font: 13px system-ui, sans-serif; fill: #1f2328 }
  .heading { font-weight: 600 }
  .own { fill: #0969da } .other { fill: #8c959f }
  @media (prefers-color-scheme: dark) {
    text { fill: #f0f6fc } .own { fill: #4493f8 } .other { fill: #656c76 }
  }`;

export function chartOf(title: string, bars: readonly Bar[]): string {
  const perSecond = (WIDTH - LABEL_WIDTH - VALUE_WIDTH) / Math.max(...bars.map(({ seconds }) => seconds));
  const parts: string[] = [];
  let y = 0;
  let group = "";
  for (const bar of bars) {
    if (bar.group !== group) {
      group = bar.group;
      y += HEADING;
      parts.push(`<text class="heading" x="0" y="${y - 10}">${escaped(group)}</text>`);
    }
    parts.push(rowOf(bar, y, Math.max(1, Math.round(bar.seconds * perSecond))));
    y += ROW;
  }
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y}" width="${WIDTH}" role="img">
<title>${escaped(title)}</title>
<style>${STYLE}
</style>
${parts.join("\n")}
</svg>
`;
}

function rowOf({ label, seconds, isOwn }: Bar, y: number, width: number): string {
  const middle = y + 14;
  const bar = `<rect class="${isOwn ? "own" : "other"}" x="${LABEL_WIDTH}" y="${y + 3}" width="${width}" height="${ROW - 7}"/>`;
  const value = `${seconds < 10 ? seconds.toFixed(2) : seconds.toFixed(0)} s`;
  return `<text x="0" y="${middle}">${escaped(label)}</text>${bar}<text x="${LABEL_WIDTH + width + 6}" y="${middle}">${value}</text>`;
}

function escaped(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
}
