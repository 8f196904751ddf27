/** Helpers for the syntax of systemd unit files. */

/** Quotes an argument of a unit's command line, where `%` and `$` are special. */
export function quoted(arg: string): string {
  const escaped = arg.replaceAll("%", "%%").replaceAll("$", "$$$$");
  return /^[\w./%$:@+-]+$/.test(escaped) ? escaped : `"${escaped.replaceAll(/(["\\])/g, "\\$1")}"`;
}

export function text(lines: string[]): string {
  return `${lines.join("\n")}\n`;
}
