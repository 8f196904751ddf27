/**
 * A planted fault: one place in the machines, or in what they rest on, made wrong.
 *
 * A fault is an exact replacement in the source text, so whoever rewrites a rule must look at its fault too. A wrapper
 * around a machine could change only its input and output, while most rules are one condition in the middle. A tool
 * that mutates everything would make thousands of mutants, each with minutes of simulation.
 */

export interface Fault {
  /** Names it for ever; what `--only` takes. */
  id: string;
  /** The rule of docs/internals/spec/ that is broken. */
  rule: string;
  /** What is wrong, in words. */
  what: string;
  /** Where: a file of this repository; outside `shared/` `tests` names who looks. */
  file: string;
  /** Text that stands there exactly once, and what takes its place. */
  search: string;
  replace: string;
  /** The named world in which the simulator hunts first, with as many seeds as in the general one. */
  world?: string;
  /** The tests that look at it; without them the simulator does, and all tests of the machines. */
  tests?: readonly string[];
  /** A pattern for the titles of the tests to run in those files, because tests on real servers are slow. */
  titles?: string;
}

export type Patch = Pick<Fault, "id" | "file" | "search" | "replace">;

/** The text with the fault in it. Throws when the text to be replaced is not there exactly once. */
export function plant(text: string, { id, file, search, replace }: Patch): string {
  const pattern = text.includes(search) ? search : inAnyLayout(search);
  const found = text.split(pattern).length - 1;
  if (found !== 1)
    throw new Error(`fault '${id}': its text is found ${found} times in ${file}: search for another text`);
  if (search === replace) throw new Error(`fault '${id}' changes nothing`);
  return text.replace(pattern, () => replace);
}

/** The formatter moves line breaks, and adds or removes a comma before a closing bracket. */
function inAnyLayout(code: string): RegExp {
  const tokens = code.replaceAll(/,(?=\s*[)\]}])/g, "").match(/\w+|\S/g) ?? [];
  const parts = tokens.map((token, index) =>
    /^\w/.test(token) ? token : `${index > 0 && ")]}".includes(token) ? ",?\\s*" : ""}\\${token}`,
  );
  return new RegExp(parts.join("\\s*"));
}
