/**
 * Collects the phrases that occur in the programs of Interrex and of the server. Those programs are public, so their
 * phrases hold no secrets and no user data.
 */
import { createReadStream } from "node:fs";
import { readFile } from "node:fs/promises";

/** Stands for a placeholder in a message, such as `%d`. */
export const SLOT = "#";
/** Stands for a placeholder that is not numeric, such as `%s`. */
const TEXT_SLOT = "§";

/** Matches one word: a run of characters other than whitespace and these separators. */
export const WORD = /[^\s=,;()[\]{}<>"`|]+/g;

export function normalizeWord(word: string): string {
  return word.replaceAll(/^['.]+|['.:!?]+$/g, "").toLowerCase();
}

const CONVERSION = /%(?:\d+\$)?[-+#0 `]?[\d*]*(?:\.[\d*]+)?(?:hh?|ll?|[zjt])?([a-zA-Z])/g;
const C_STRING = /[\t\n\x20-\x7e]{3,}/g;
const COMMENT = /^\s*(?:\/\*[^]*?\*\/|\/\/.*)/gm;

export class Phrases {
  readonly #wanted: Set<string>;
  readonly #words = new Set<string>();
  readonly #pairs = new Set<string>();
  /** Sequences of three words that contain a number or a numeric placeholder. */
  readonly #numbered = new Set<string>();

  /** `text` is everything that will be redacted. To save memory, only phrases whose words occur in it are stored. */
  constructor(text: string) {
    const words = (text.replaceAll(/\\[nt"]/g, " ").match(WORD) ?? []).map(normalizeWord);
    this.#wanted = new Set([SLOT, ...words, ...words.flatMap((word) => word.split(/[-_.:/]/))]);
  }

  hasWord(word: string): boolean {
    return this.#words.has(word);
  }

  hasPair(first: string | undefined, second: string | undefined): boolean {
    return this.#pairs.has(`${first} ${second}`);
  }

  hasNumbered(...words: (string | undefined)[]): boolean {
    return this.#numbered.has(words.join(" "));
  }

  /** Learns the strings in a compiled program, or in its message file. */
  async readProgram(path: string): Promise<void> {
    for await (const chunk of createReadStream(path, { encoding: "latin1", highWaterMark: 1 << 20 })) {
      for (const [text] of (chunk as string).matchAll(C_STRING)) {
        if (text.includes(" "))
          this.learn(
            text
              .replaceAll(":%", ": %")
              .replaceAll(CONVERSION, (_, type: string) => (/[diuxXfg]/.test(type) ? SLOT : TEXT_SLOT)),
          );
        else if (this.#wanted.has(text)) this.#words.add(text);
      }
    }
  }

  /** Learns the phrases in a JavaScript or TypeScript file, apart from its comments. */
  async readSource(path: string): Promise<void> {
    const source = (await readFile(path, "utf8")).replaceAll(COMMENT, "").replaceAll("\\\n", "");
    for (const line of source.replaceAll(/\\[nt`"]/g, " ").split("\n")) {
      // Each line is learnt as it is, and again with every `${...}` replaced by SLOT. The first form is needed because
      // a `${...}` may contain strings of its own.
      this.learn(line);
      if (line.includes("${")) this.learn(line.replaceAll(/\$\{(?:[^{}]|\{[^{}]*\})*\}/g, SLOT));
    }
  }

  learn(text: string): void {
    let [first, second] = ["", ""];
    for (const [raw] of text.matchAll(WORD)) {
      const third = this.#toKey(normalizeWord(raw));
      if (third !== "") this.#words.add(third);
      if (second !== "" && third !== "") {
        this.#pairs.add(`${second} ${third}`.replaceAll(TEXT_SLOT, SLOT));
        if (first !== "" && /[#\d]/.test(second + third)) this.#numbered.add(`${first} ${second} ${third}`);
      }
      [first, second] = [second, third];
    }
  }

  /**
   * Returns the key under which a word is stored, or an empty string if the word does not occur in the text to redact.
   */
  #toKey(word: string): string {
    if (word.includes(TEXT_SLOT)) return TEXT_SLOT;
    if (word.includes(SLOT)) return SLOT;
    return this.#wanted.has(word) ? word : "";
  }
}
