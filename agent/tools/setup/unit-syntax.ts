/** How a unit file is spelled. */

/** Quotes a word of a command line, in which `%` and `$` have a meaning of their own. */
export function quoted(word: string): string {
  const plain = word.replaceAll("%", "%%").replaceAll("$", "$$$$");
  return /^[\w./%$:@+-]+$/.test(plain) ? plain : `"${plain.replaceAll(/(["\\])/g, "\\$1")}"`;
}

export function text(lines: string[]): string {
  return `${lines.join("\n")}\n`;
}
