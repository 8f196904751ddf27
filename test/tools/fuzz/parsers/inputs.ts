/** Inputs that keep their shape at any size. Texts are bytes (latin1). */
import { readFileSync } from "node:fs";
import type { Random } from "../../../sim/simulator/random.ts";

/** With size 0 nothing is repeated. */
export type Input = (size: number) => string;

const SIGNS = [
  ..."\n\r\t\0\xff'\"`\\()[]{},;:=.-+*/#@$?%_!<>&|".split(""),
  " ",
  " ",
  "--",
  "/*",
  "*/",
  "$$",
  "''",
  "a",
  "1",
  "0/0",
];
const NUMBERS = [
  "\0\0\0\0",
  "\xff\xff\xff\xff",
  "\x7f\xff\xff\xff",
  "\xff\xff\xff\x7f",
  "\xfc",
  "\xfd",
  "\xfe",
  "\x01",
  "\x13\0\0\0",
];

/** The words in the patterns and strings of a parser's source. */
export function wordsOf(...paths: string[]): string[] {
  const source = paths.map((path) => readFileSync(new URL(`../../../../${path}`, import.meta.url), "utf8")).join("");
  const code = source.replaceAll(/\/\*\*[^]*?\*\/|^import[^;]*;|\\[a-z]/gm, " ");
  const literals = code.match(/`[^`]*`|"[^"\n]*"|\s\/[^ /].*\/[a-z]*/g) ?? [];
  return [...new Set(literals.join(" ").match(/[a-z][a-z_]+/gi))];
}

/** A beginning, a repeated part and an end, from pieces of `samples`, `words` and signs. */
export function textOf(random: Random, samples: readonly string[], words: readonly string[]): Input {
  const sample = random.pick(samples);
  const place = () => random.whole(0, sample.length);
  const token = (): string =>
    random.pick([
      () => random.pick(SIGNS),
      () => random.pick(SIGNS) + random.pick(SIGNS),
      () => sample.slice(place()).slice(0, random.whole(1, 8)),
      () => random.pick(SIGNS).repeat(random.whole(1, 400)),
      () => `${random.pick(words)}${random.pick(["", " ", "("])}`,
      () => sample.substring(place(), place()),
      () => sample.slice(0, place()),
    ])();
  const tokens = (least: number) => Array.from({ length: random.whole(least, 3) }, token).join("");
  const at = place();
  return repeating(
    sample.slice(0, at) + tokens(0),
    tokens(1),
    tokens(0) + (random.chance(0.5) ? sample.slice(at) : ""),
  );
}

/** `sample` with a few bytes changed, and one stretch repeated. */
export function damaged(random: Random, sample: string): Input {
  let text = sample;
  for (let left = random.whole(0, 4); left > 0; left -= 1) {
    const at = random.whole(0, random.chance(0.3) ? Math.min(64, text.length) : text.length);
    const put = random.chance(0.5) ? random.pick(NUMBERS) : String.fromCodePoint(random.whole(0, 255));
    text = text.slice(0, at) + put + (random.chance(0.05) ? "" : text.slice(at + put.length));
  }
  const from = random.whole(0, text.length);
  return repeating(text.slice(0, from), text.slice(from, from + random.whole(1, 64)), text.slice(from));
}

export function repeating(head: string, part: string, tail: string): Input {
  return (size) => head + part.repeat(size / (part.length || 1)) + tail;
}

export function bytesOf(text: string): Buffer {
  return Buffer.from(text, "latin1");
}

export interface Target {
  /** Draws one case. */
  draw: (random: Random) => Input;
  /** Must not throw, unless it `mayRefuse`. */
  read: (input: string) => unknown;
  /** Its callers expect an error for input that it cannot read. A TypeError is none. */
  mayRefuse?: boolean;
}
