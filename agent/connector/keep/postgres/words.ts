/**
 * A Bloom filter of the words that a session has sent, so that they take a fixed amount of memory. A word is a run of
 * ASCII letters, digits and `_`, and case is ignored. Numbers are left out, because they would soon fill the filter.
 */

const BITS = 32_768;
const NINE = 0x39;
const [FNV_BASIS, FNV_PRIME] = [0x81_1c_9d_c5 | 0, 0x01_00_01_93];
/** Maps each character code to its lower-case code, or to 0 if the character ends a word. */
const FOLDED = Uint8Array.from({ length: 256 }, (_, code) => {
  const character = String.fromCodePoint(code);
  return /\w/.test(character) ? character.toLowerCase().charCodeAt(0) : 0;
});

export class WordFilter {
  readonly #bits: Uint8Array;

  constructor(from?: WordFilter) {
    this.#bits = from ? from.#bits.slice() : new Uint8Array(BITS / 8);
  }

  add(text: string): void {
    eachBit(text, (byte, mask) => (this.#bits[byte] = (this.#bits[byte] ?? 0) | mask));
  }

  /** Makes every word match, for a session that has run something without naming it. */
  addAll(): void {
    this.#bits.fill(0xff);
  }

  /** Whether every word of `name` may have been sent. This is always true for a name without words. */
  mayHave(name: string): boolean {
    let isMissing = false;
    eachBit(name, (byte, mask) => (isMissing ||= ((this.#bits[byte] ?? 0) & mask) === 0));
    return !isMissing;
  }
}

function eachBit(text: string, visit: (byte: number, mask: number) => unknown): void {
  for (let at = 0, hash = FNV_BASIS, isNumber = true; at <= text.length; at += 1) {
    const code = at < text.length ? (FOLDED[text.charCodeAt(at)] ?? 0) : 0;
    if (code !== 0) {
      hash = Math.imul(hash ^ code, FNV_PRIME);
      isNumber &&= code <= NINE;
      continue;
    }
    if (!isNumber) {
      visit((hash >>> 3) & 0xfff, 1 << (hash & 7));
      visit((hash >>> 20) & 0xfff, 1 << ((hash >>> 17) & 7));
    }
    hash = FNV_BASIS;
    isNumber = true;
  }
}
