/** Aligns text in columns. */
import { wrap } from "./text.ts";

export interface TableOptions {
  /** The text before each row. */
  indent?: string;
  /** The text between two cells. The default is two spaces. */
  separator?: string;
  /** The minimum width of each column, from the left. */
  minWidths?: readonly number[];
  /** The indexes of the columns that are aligned to the right. */
  alignRight?: readonly number[];
}

/** Returns one line for each row. A column is as wide as its widest cell, and nothing is added after a row's last cell. */
export function formatTable(rows: readonly (readonly string[])[], options: TableOptions = {}): string[] {
  const { indent = "", separator = "  ", minWidths = [], alignRight = [] } = options;
  const widths = [...minWidths];
  for (const row of rows)
    for (const [column, cell] of row.entries()) widths[column] = Math.max(widths[column] ?? 0, cell.length);
  const pad = (cell: string, column: number, row: readonly string[]): string => {
    if (alignRight.includes(column)) return cell.padStart(widths[column] ?? 0);
    return column === row.length - 1 ? cell : cell.padEnd(widths[column] ?? 0);
  };
  return rows.map((row) => indent + row.map(pad).join(separator));
}

/** Wraps `paragraphs` to end at column `width`, and indents them by `indent`. `label` goes in the first line's margin. */
export function hangingIndent(label: string, paragraphs: readonly string[], indent: number, width: number): string[] {
  return paragraphs
    .flatMap((text) => wrap(text, width - indent))
    .map((line, index) => (index === 0 ? label : "").padEnd(indent) + line);
}
