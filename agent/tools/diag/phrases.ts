/** The phrases in the programs of Interrex and of the server. They are public, and so hold no secret and no row. */
import { createReadStream } from "node:fs";
import { readFile } from "node:fs/promises";

/** Stands for what a message has a placeholder for. */
export const SLOT = "#";
/** The same, where that is no number. */
const TEXT_SLOT = "§";

/** What lies between words. */
export const WORD = /[^\s=,;()[\]{}<>"`|]+/g;

export function plainWord(word: string): string {
  return word.replaceAll(/^['.]+|['.:!?]+$/g, "").toLowerCase();
}

const CONVERSION = /%(?:\d+\$)?[-+#0 `]?[\d*]*(?:\.[\d*]+)?(?:hh?|ll?|[zjt])?([a-zA-Z])/g;
const C_STRING = /[\t\n\x20-\x7e]{3,}/g;
const COMMENT = /^\s*(?:\/\*[^]*?\*\/|\/\/.*)/gm;

export class Phrases {
  readonly #wanted: Set<string>;
  readonly #words = new Set<string>();
  readonly #pairs = new Set<string>();
  /** Three words, of which one is a number. */
  readonly #numbered = new Set<string>();

  /** Only phrases that `text` can contain are remembered. */
  constructor(text: string) {
    const words = (text.replaceAll(/\\[nt"]/g, " ").match(WORD) ?? []).map(plainWord);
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

  /** A compiled program, or its file of messages. */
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

  /** JavaScript or TypeScript. */
  async readSource(path: string): Promise<void> {
    const source = (await readFile(path, "utf8")).replaceAll(COMMENT, "").replaceAll("\\\n", "");
    for (const line of source.replaceAll(/\\[nt`"]/g, " ").split("\n")) {
      // A placeholder may hold texts of its own.
      this.learn(line);
      if (line.includes("${")) this.learn(line.replaceAll(/\$\{(?:[^{}]|\{[^{}]*\})*\}/g, SLOT));
    }
  }

  learn(text: string): void {
    let [first, second] = ["", ""];
    for (const [typed] of text.matchAll(WORD)) {
      const third = this.#keyOf(plainWord(typed));
      if (third !== "") this.#words.add(third);
      if (second !== "" && third !== "") {
        this.#pairs.add(`${second} ${third}`.replaceAll(TEXT_SLOT, SLOT));
        if (first !== "" && /[#\d]/.test(second + third)) this.#numbered.add(`${first} ${second} ${third}`);
      }
      [first, second] = [second, third];
    }
  }

  /** Empty for a word that is not wanted. */
  #keyOf(word: string): string {
    if (word.includes(TEXT_SLOT)) return TEXT_SLOT;
    if (word.includes(SLOT)) return SLOT;
    return this.#wanted.has(word) ? word : "";
  }
}
