/** Scripts: commands on lines of their own, or separated by semicolons. */

/** A quote begins a word or follows `=`, so that the one in `o'brien` is a letter. */
const QUOTED = /(?<![^\s;=])(?:"([^"\n]*)"|'([^'\n]*)')/g;
const TOKEN = new RegExp(String.raw`(?<![^\s;])#.*|[;\n]|(?:${QUOTED.source}|[^\s;])+`, "g");

/**
 * The commands of a script, each as a list of words, without empty ones and comments (`#` to the end of the line). Quotes
 * keep spaces, `;` and `#` in a word.
 */
export function parseScript(text: string): string[][] {
  const commands: string[][] = [[]];
  for (const [token] of text.matchAll(TOKEN)) {
    if (token === ";" || token === "\n") commands.push([]);
    else if (!token.startsWith("#")) commands.at(-1)?.push(token.replaceAll(QUOTED, "$1$2"));
  }
  return commands.filter((words) => words.length > 0);
}
