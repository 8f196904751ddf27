/** Parses scripts, in which line breaks or semicolons separate the commands. */

/** A quote counts only at the start of a word or after `=`, so the apostrophe in `o'brien` is an ordinary character. */
const QUOTED = /(?<![^\s;=])(?:"([^"\n]*)"|'([^'\n]*)')/g;
const TOKEN = new RegExp(String.raw`(?<![^\s;])#.*|[;\n]|(?:${QUOTED.source}|[^\s;])+`, "g");

/**
 * Splits a script into commands, each a list of arguments. Empty commands and comments (`#` to the end of the line) are
 * dropped. Quotes keep spaces, `;` and `#` inside an argument.
 */
export function parseScript(text: string): string[][] {
  const commands: string[][] = [[]];
  for (const [token] of text.matchAll(TOKEN)) {
    if (token === ";" || token === "\n") commands.push([]);
    else if (!token.startsWith("#")) commands.at(-1)?.push(token.replaceAll(QUOTED, "$1$2"));
  }
  return commands.filter((args) => args.length > 0);
}
