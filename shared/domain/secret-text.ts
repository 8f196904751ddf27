/** Checks whether a text can be a token, and redacts tokens and passwords from texts that people will read. */

/**
 * Whether an HTTP header can carry the text as a token. Any other text is not a token, or contains something besides
 * the token.
 */
export function canBeToken(text: string): boolean {
  return /^[\x21-\x7e]+$/.test(text);
}

/** The shortest administrator's token and root secret of a coordinator. Shorter ones could be guessed. */
export const SECRET_MIN_LENGTH = 16;

/** The remedy for text that cannot be a token. The text itself is not quoted. */
export const TOKEN_REMEDY = "give the token alone, without spaces, line breaks or other text around it";

/**
 * Returns why a Worker with these secrets cannot authenticate anybody, or null if it can. The message names the
 * secret, and never shows its value. `npm run deploy` reads that name.
 */
export function findSecretProblem(env: { ADMIN_TOKEN?: string; SECRET?: string }): string | null {
  for (const name of ["ADMIN_TOKEN", "SECRET"] as const) {
    if ((env[name]?.length ?? 0) < SECRET_MIN_LENGTH) {
      return `the Worker secret ${name} is not set or shorter than ${SECRET_MIN_LENGTH} characters: set it with 'wrangler secret put ${name}', and for 'wrangler dev' in the file .dev.vars`;
    }
  }
  if (canBeToken(env.ADMIN_TOKEN ?? "")) return null;
  return `the Worker secret ADMIN_TOKEN holds a character that no request can carry: ${TOKEN_REMEDY}`;
}

/** Removes tokens and webhook secrets from a text. The kind of a token stays visible if the token shows it. */
export function redactSecrets(text: string): string {
  return text
    .replaceAll(/\brex_(operator|viewer|monitor|agent|join)_[\w.-]*[\w-]/g, "rex_$1_...")
    // This matches the administrator's token, in the form that a coordinator generates.
    .replaceAll(/\b[0-9a-f]{48}\b/g, "...")
    .replaceAll(/\bwhsec_[\w+/=-]+/g, "whsec_...");
}

/**
 * Matches a secret's value, quoted or not. A string that starts with an escaped quote ends at the next quote of the
 * same kind, because searching for an unescaped one would take quadratic time.
 */
const VALUE = String.raw`(?:(?<!\\)'(?:\\.|[^'\\])*'|(?<!\\)"(?:\\.|[^"\\])*"|'[^']*'|"[^"]*"|\S)+`;
const SECRET = String.raw`(?:pass(?:word|wd|phrase)?|pwd|secret|token|[_-]key)`;

/**
 * Patterns for the text that precedes a secret in the options, URLs and configuration that tools print when they fail.
 */
const BEFORE_SECRETS = [
  String.raw`(?:pass|pwd|secret|token|key|signature|\bsig)[\w-]{0,40}(?:=| = )`,
  // The servers' own message `(using password: YES)` reveals nothing, so it is not masked.
  String.raw`${SECRET}["']?[ \t]*:[ \t]*(?![ \t]|(?:YES|NO)\))`,
  String.raw`--[\w-]{0,40}${SECRET} +(?!-)`,
  String.raw`(?<![^\s'"[(])-p(?=\S)`,
  String.raw`\bsshpass +-p +`,
  String.raw`(?:\bidentified(?: with \w+)? by|\bpassword) +(?=')`,
  String.raw`\bauthorization: *\w+ +`,
  String.raw`(?<!\S)(?:-u|--user)[ =]?[^\s:]+:`,
].map((before) => new RegExp(`(${before})${VALUE}`, "gi"));

/** Masks the passwords and keys in a line of another program's output. When in doubt, it masks too much. */
export function redactPasswords(line: string): string {
  const text = line.replaceAll(/(:\/\/[^:@/\s]*:)(\S*)/g, (match, user: string, rest: string) =>
    rest.includes("@") ? `${user}***${rest.slice(rest.lastIndexOf("@"))}` : match,
  );
  return BEFORE_SECRETS.reduce((masked, pattern) => masked.replaceAll(pattern, "$1***"), text);
}
