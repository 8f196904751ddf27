/** Reads the file of secrets, `interrex.env`, for the console and for `npm run deploy`. */

const ASSIGNMENT = /^\s*(?:export\s+)?(\w+)\s*=(.*)$/;

/**
 * Parses lines of `NAME=value`, of which the last for a name counts. As in a shell, a value may be in quotes, and `#`
 * begins a comment only after a space. Node's `parseEnv` would end a secret at any `#`.
 */
export function parseEnvFile(text: string): Record<string, string> {
  const entries = text.split(/[\r\n]+/).flatMap((line): [string, string][] => {
    // `\s` also matches a byte order mark.
    const [, name, rest = ""] = ASSIGNMENT.exec(line) ?? [];
    const value = /^\s*(["'])(.*?)\1\s*(?:#.*)?$/.exec(rest)?.[2] ?? rest.replace(/\s#.*/, "");
    return name === undefined ? [] : [[name, value.trim()]];
  });
  return Object.fromEntries(entries);
}
