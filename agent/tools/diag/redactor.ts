/**
 * Redacts text by allowlist: it keeps what is known to be harmless, and replaces the rest with `?`. A denylist would
 * not do, because servers and tools quote statements, keys and values in too many ways.
 *
 * A word is kept only if a message in the program of Interrex or of the server has it next to the same word (see
 * `phrases.ts`). A number is kept only where such a message has a number or a placeholder for one.
 */
import { redactPasswords, redactSecrets } from "#shared/domain/secret-text.ts";
import { type Phrases, normalizeWord, SLOT, WORD } from "./phrases.ts";

export const WITHHELD = "?";
const MAX_CHARS = 2_000;

/** A number, log position, GTID, time or size. Keys and tokens are too long to match. */
const NUMBER = /^(?=.*\d)-?[\da-f]{1,20}(?:[-./:+t][\da-f]{1,20}){0,7}(?:[kmgt]i?b?|m?s|z|%)?$/;
/** The names that servers give to their log and table files, and MySQL's error codes. */
const SERVER_FILE =
  /^\/?(?:(?:pg_wal\/)?(?:[\da-f]{24}(?:\.partial)?|[\da-f]{8}\.history)|[\w-]*(?:bin|binlog|relay)\.\d{6}|(?:base|global)\/[\d/.]+|my-\d{6})$/;
/**
 * The text after a match is a statement or a row. It is always withheld, because it may happen to consist of known
 * phrases.
 */
const BEFORE_DATA =
  /\b(?:select\s|(?:insert|replace)\s+(?:ignore|into)\b|update\s+\S+\s+set\b|delete\s+from\b|values\s*\(|call\s+\S+\(|query\b[^:]{0,24}:|statement:|was running:|parameters:|tuple:|physical record|event scheduler: \[|key \(|row contains)/i;
const QUOTED = /(?<![\p{L}\p{N}])(['"])(.*?)(?:\1(?![\p{L}\p{N}])|$)/u;
/**
 * Matches the words after which a server quotes a name, not a value. A name ends at the next closing quote, whereas a
 * value is taken to run to the last one.
 */
const BEFORE_NAME = /\b(?:executing transaction|in log|relay log|db:|user:|host:) $/;
const CLOSING_QUOTE = /['"](?![\p{L}\p{N}])/gu;
const SECRET_KEY = /^(?:key|mac)$|(?:secret|password|token)$/i;

export class Redactor {
  readonly #phrases: Phrases;
  readonly #names: ReadonlySet<string>;
  readonly #directories: string[];

  /** `names` are the hosts, accounts and paths from the configuration, which are never withheld. */
  constructor(phrases: Phrases, names: Iterable<string>) {
    this.#phrases = phrases;
    this.#names = new Set(Array.from(names, normalizeWord));
    this.#directories = [...this.#names].filter((name) => /^\/.+\/./.test(name));
  }

  /**
   * Redacts one of Interrex's JSON documents. Its keys and numbers are safe, but any of its strings may quote a server.
   */
  document(value: unknown): unknown {
    if (typeof value === "string") return this.#isCode(normalizeWord(value)) ? value : this.text(value);
    if (Array.isArray(value)) return value.map((each) => this.document(each));
    if (typeof value !== "object" || value === null) return value;
    return Object.fromEntries(
      Object.entries(value).map(([key, each]) => [key, SECRET_KEY.test(key) ? WITHHELD : this.document(each)]),
    );
  }

  /**
   * Redacts one message. Set `isAboutClient` if it concerns a client's statement, because any number in it may then be
   * user data.
   */
  text(text: string, isAboutClient = false): string {
    const line = redactPasswords(redactSecrets(text.slice(0, MAX_CHARS).replaceAll(/\p{Cc}+/gu, " ")));
    const data = BEFORE_DATA.exec(line);
    const kept = this.#withoutQuoted(data ? `${line.slice(0, data.index + data[0].length)} ${WITHHELD}` : line);
    const words = (kept.match(WORD) ?? []).map(normalizeWord);
    const keys = words.map((word) => (word === "" || NUMBER.test(word) || this.#isName(word) ? SLOT : word));
    let at = -1;
    const redacted = kept.replaceAll(WORD, (raw) => {
      const word = words[(at += 1)] ?? "";
      if (/^[-+*/:&>]*$/.test(word) || this.#isName(word)) return raw;
      const isKnown = NUMBER.test(word) ? !isAboutClient && this.#hasNumber(keys, at, word) : this.#hasWord(keys, at);
      return isKnown ? raw : WITHHELD;
    });
    return redacted.replaceAll(/\?(?:[^\p{L}\p{N}()]*\?)+/gu, WITHHELD);
  }

  /** Whether this word occurs in the programs of Interrex or of the server, for example as the name of a setting. */
  knows(name: string): boolean {
    return this.#phrases.hasWord(name);
  }

  #hasWord(keys: readonly string[], at: number): boolean {
    const [phrases, word = ""] = [this.#phrases, keys[at]];
    const isIdentifier = /[a-z][-_][a-z]/.test(word) && phrases.hasWord(word);
    const isOpening = at === 0 && phrases.hasPair(word, SLOT);
    return isIdentifier || isOpening || phrases.hasPair(keys[at - 1], word) || phrases.hasPair(word, keys[at + 1]);
  }

  #hasNumber(keys: readonly string[], at: number, number: string): boolean {
    const [farther, before, after] = [keys[at - 2], keys[at - 1], keys[at + 1]];
    // Agents put the server's error number before its message.
    if (/^\d{4,5}$/.test(number) && (at === 0 || /^(?:errno|error_code)$/.test(before ?? ""))) return true;
    if (before === SLOT) return false;
    return [SLOT, number].some(
      (slot) =>
        (farther !== SLOT && this.#phrases.hasNumbered(farther, before, slot)) ||
        (after !== SLOT && this.#phrases.hasNumbered(before, slot, after)),
    );
  }

  /**
   * Withholds quoted values. A value may itself contain quotes, or be truncated, so it is taken to run to the last
   * quote or to the end of the line.
   */
  #withoutQuoted(line: string): string {
    const found = QUOTED.exec(line);
    if (found === null) return line;
    const [whole, quote = "", inner = ""] = found;
    const before = line.slice(0, found.index);
    const word = normalizeWord(inner);
    const isSetting = /\b(?:parameter|variable|option) $/i.test(before) && this.knows(word);
    const isPosition = before.endsWith("GTID position ") && NUMBER.test(word);
    if (inner === "" || isSetting || isPosition || this.#isName(word))
      return before + whole + this.#withoutQuoted(line.slice(found.index + whole.length));
    const closing = [...line.matchAll(CLOSING_QUOTE)].filter((each) => each[0] === quote && each.index > found.index);
    const last = closing.at(BEFORE_NAME.test(before) ? 0 : -1)?.index ?? 0;
    const rest = last > found.index ? this.#withoutQuoted(line.slice(last + 1)) : "";
    return `${before}${quote}${WITHHELD}${quote}${rest}`;
  }

  #isName(word: string): boolean {
    const isBelow = (directory: string): boolean => word.startsWith(`${directory}/`) && !word.includes(" ");
    if (this.#names.has(word) || SERVER_FILE.test(word) || this.#directories.some(isBelow)) return true;
    // Known names may be combined, as in `db1@alpha`, `10.0.0.1:5432` or `https://mon1:8787`.
    const parts = word.replace(/^https?:\/\/(.*?)\/?$/, "$1").replace(/:\d{1,5}$/, "");
    return parts.split(/'?@'?/).every((part) => this.#names.has(part));
  }

  /** Whether a whole string is an ID, a log position or a code. */
  #isCode(word: string): boolean {
    if (NUMBER.test(word) || this.#isName(word) || this.knows(word)) return true;
    return word.split(/[-_.:]/).every((part) => /^\d{1,10}$/.test(part) || this.knows(part) || this.#names.has(part));
  }
}

const NAMING_KEY = /^(?:members?|hosts?|routers|dataservice|primary|holder)$/;

/** Collects the host names, addresses and ports in one of Interrex's JSON documents. */
export function collectHostNames(value: unknown, key = ""): string[] {
  if (typeof value === "number") return key === "port" ? [String(value)] : [];
  if (typeof value === "string") return NAMING_KEY.test(key) && /^[\w.:-]+$/.test(value) ? [value] : [];
  if (Array.isArray(value)) return value.flatMap((each) => collectHostNames(each, key));
  return Object.entries(value ?? {}).flatMap(([inner, each]) => collectHostNames(each, inner));
}
