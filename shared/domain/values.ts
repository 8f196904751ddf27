/**
 * Parses the values that people type in the console, in flags and in configuration files. Each parser returns null for
 * invalid text.
 */

/** As in PostgreSQL, a kB has 1024 bytes. */
const BYTES = {
  b: 1,
  k: 2 ** 10,
  m: 2 ** 20,
  g: 2 ** 30,
  kb: 2 ** 10,
  mb: 2 ** 20,
  gb: 2 ** 30,
  tb: 2 ** 40,
  kib: 2 ** 10,
  mib: 2 ** 20,
  gib: 2 ** 30,
  tib: 2 ** 40,
};
const MILLISECONDS: Record<string, number> = Object.fromEntries(
  Object.entries({
    "ms msec millisecond milliseconds": 1,
    "s sec secs second seconds": 1_000,
    "m min mins minute minutes": 60_000,
    "h hr hrs hour hours": 3_600_000,
    "d day days": 86_400_000,
    "w week weeks": 604_800_000,
  }).flatMap(([words, ms]) => words.split(" ").map((word) => [word, ms])),
);
const BOOLEANS = { true: true, yes: true, on: true, "1": true, false: false, no: false, off: false, "0": false };

function lookUp<T>(table: Readonly<Record<string, T>>, word: string): T | null {
  const key = word.trim().toLowerCase();
  return Object.hasOwn(table, key) ? (table[key] ?? null) : null;
}

function parseAmount(text: string, units: Readonly<Record<string, number>>, defaultFactor: number): number | null {
  const [, digits, unit = ""] =
    /^(\d{1,15}(?:\.\d{1,6})?|\.\d{1,6}) ?([a-z]*)$/i.exec(text.trim().replaceAll("_", "")) ?? [];
  const factor = unit === "" ? defaultFactor : lookUp(units, unit);
  if (digits === undefined || factor === null) return null;
  const amount = Number(digits) * factor;
  // Reject a fraction in the smallest unit. Rounding would turn `0.5`, where the unit was forgotten, into 0 or 1.
  if (factor === 1 && !Number.isInteger(amount)) return null;
  // In a unit without fractions, `1.000` more likely means a thousand than 1, so it is rejected.
  if (factor === 1 && hasThousandsSeparators(digits)) return null;
  return Number.isSafeInteger(Math.round(amount)) ? Math.round(amount) : null;
}

/** Whether the text starts with a number that seems to have thousands separators: `1.000`, `10,000`, `1 000 000`. */
export function hasThousandsSeparators(text: string): boolean {
  return /^\s*[1-9]\d{0,2}(?:[.,'\s]\d{3})+(?!\d)/.test(text);
}

/** Describes the expected form of a value, for the error message about an invalid `text`. */
export function describeExpectedValue(type: ValueType, text: string): string {
  return VALUE_TYPES[type].form + (hasThousandsSeparators(text) ? ", without separators between thousands" : "");
}

/** Returns milliseconds. `bareMs` is the unit of a number that has none. */
export function parseDuration(text: string, bareMs = 1): number | null {
  return parseAmount(text, MILLISECONDS, bareMs);
}

export function parseSize(text: string): number | null {
  return parseAmount(text, BYTES, 1);
}

export function parseBoolean(text: string): boolean | null {
  return lookUp(BOOLEANS, text);
}

/** Whether a word is the unit of the number before it, as in `5 s`. */
export function isUnit(word: string): boolean {
  return lookUp({ ...BYTES, ...MILLISECONDS }, word) !== null;
}

/** The types that a setting can have. `form` says what is expected. */
export const VALUE_TYPES = {
  duration: { parse: parseDuration, form: "milliseconds, or a time such as 5s or 2min" },
  size: { parse: parseSize, form: "bytes, or a size such as 10MB" },
  count: { parse: (text: string) => parseAmount(text, {}, 1), form: "a whole number, 0 or more" },
  boolean: { parse: parseBoolean, form: "true or false" },
  string: { parse: (text: string): string | null => text, form: "a text" },
  list: {
    parse: (text: string): string[] | null => text.split(",").flatMap((item) => item.trim() || []),
    form: "words separated by commas",
  },
};

export type ValueType = keyof typeof VALUE_TYPES;
export type ValueOf<T extends ValueType> = NonNullable<ReturnType<(typeof VALUE_TYPES)[T]["parse"]>>;
export type Value = ValueOf<ValueType>;
