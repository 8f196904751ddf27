/** Helpers for the syntax of systemd unit files. */

/** Quotes an argument of a unit's command line, where `%` and `$` are special. */
export function quoted(word: string): string {
  const plain = word.replaceAll("%", "%%").replaceAll("$", "$$$$");
  return /^[\w./%$:@+-]+$/.test(plain) ? plain : `"${plain.replaceAll(/(["\\])/g, "\\$1")}"`;
}

export function text(lines: string[]): string {
  return `${lines.join("\n")}\n`;
}
