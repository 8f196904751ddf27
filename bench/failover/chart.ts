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
const LABEL_WIDTH = 280;
const VALUE_WIDTH = 60;
const ROW = 22;
const HEADING = 34;
/** The scale is logarithmic: outages differ by factors. */
const [MIN_S, MAX_S] = [0.01, 100];

const STYLE = `
  text { font: 13px system-ui, sans-serif; fill: #1f2328 }
  .heading { font-weight: 600 }
  .own { fill: #0969da } .other { fill: #8c959f } .line { stroke: #d1d9e0 }
  @media (prefers-color-scheme: dark) {
    text { fill: #f0f6fc } .own { fill: #4493f8 } .other { fill: #656c76 } .line { stroke: #3d444d }
  }`;

export function chartOf(title: string, bars: readonly Bar[]): string {
  const parts: string[] = [];
  let y = 0;
  let group = "";
  for (const bar of bars) {
    if (bar.group !== group) {
      group = bar.group;
      y += HEADING;
      parts.push(`<text class="heading" x="0" y="${y - 10}">${escaped(group)}</text>`);
    }
    parts.push(rowOf(bar, y));
    y += ROW;
  }
  const lines = [0.01, 0.1, 1, 10, 100].map((seconds) => {
    const x = xOf(seconds);
    return `<line class="line" x1="${x}" x2="${x}" y1="${HEADING}" y2="${y}"/><text x="${x}" y="${y + 18}" text-anchor="middle">${seconds} s</text>`;
  });
  const height = y + 26;
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" role="img">
<title>${escaped(title)}</title>
<style>${STYLE}
</style>
${[...lines, ...parts].join("\n")}
</svg>
`;
}

function rowOf({ label, seconds, isOwn }: Bar, y: number): string {
  const [from, to, middle] = [xOf(MIN_S), xOf(seconds), y + 14];
  const bar = `<rect class="${isOwn ? "own" : "other"}" x="${from}" y="${y + 3}" width="${Math.max(1, to - from)}" height="${ROW - 7}"/>`;
  const value = `${seconds < 10 ? seconds.toFixed(2) : seconds.toFixed(0)} s`;
  return `<text x="0" y="${middle}">${escaped(label)}</text>${bar}<text x="${to + 6}" y="${middle}">${value}</text>`;
}

function xOf(seconds: number): number {
  const share = Math.log(seconds / MIN_S) / Math.log(MAX_S / MIN_S);
  const width = WIDTH - LABEL_WIDTH - VALUE_WIDTH;
  return Math.round(LABEL_WIDTH + Math.min(1, Math.max(0, share)) * width);
}

function escaped(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
}
