/**
 * The routines, triggers, views and sequences that an account can see. They show what a statement may do beyond what
 * its own text says. Spec: KEEP-3
 */
import { variablesIn } from "./sql-text.ts";

export interface Program {
  /** The name through which a statement runs the program. For a trigger, this is its table. */
  name: string;
  kind: string;
  /** The source without comments and strings, or null if the account may not read it. */
  code: string | null;
}

export class StoredCode {
  /** The quoted and qualified names of the sequences. */
  readonly sequences: string[];
  /** The user variables that functions and triggers may assign with `:=` inside expressions. */
  readonly assignedVariables: string[];
  readonly hasHiddenFunction: boolean;
  /** A pattern for the names of all packages, or null if there are none. */
  readonly packages: RegExp | null;
  readonly #programs: Program[];
  readonly #ways = new Map<string, RegExp>();
  readonly #held = new Map<string, boolean>();

  constructor(programs: Program[], sequences: string[]) {
    this.#programs = programs;
    this.sequences = sequences;
    const assigning = programs.filter(({ kind, code }) => kind !== "PROCEDURE" && code?.includes(":="));
    this.assignedVariables = [
      ...new Set(assigning.flatMap(({ code }) => variablesIn(code ?? "").map(({ name }) => name))),
    ];
    this.hasHiddenFunction = programs.some(({ kind, code }) => kind === "FUNCTION" && code === null);
    const packages = programs.filter(({ kind }) => kind.startsWith("PACKAGE")).map(({ name }) => name);
    this.packages = packages.length > 0 ? anyOf(packages) : null;
  }

  /** Whether any program may contain a match for the pattern. A program with hidden source counts as a match. */
  mayHold(words: RegExp): boolean {
    const holds = ({ kind, code }: Program): boolean => kind !== "VIEW" && (code === null || code.search(words) >= 0);
    const isHeld = this.#held.get(words.source) ?? this.#programs.some(holds);
    this.#held.set(words.source, isHeld);
    return isHeld;
  }

  /** Extends the pattern with the names of all programs that contain a match, directly or through other programs. */
  waysTo(words: RegExp, suspectsHidden: boolean): RegExp {
    const key = `${suspectsHidden} ${words.source}`;
    const known = this.#ways.get(key);
    if (known) return known;
    const names: string[] = [];
    for (let [others, sought] = [this.#programs, words]; ;) {
      const leads = ({ code }: Program): boolean => (code === null ? suspectsHidden : sought.test(code));
      const found = new Set(others.filter(leads));
      if (found.size === 0) break;
      const more = [...found].map(({ name }) => name);
      names.push(...more);
      [others, sought] = [others.filter((program) => !found.has(program)), anyOf(more)];
    }
    const ways = names.length > 0 ? new RegExp(`${words.source}|${anyOf(names).source}`, "i") : words;
    this.#ways.set(key, ways);
    return ways;
  }
}

/**
 * The client's character set is not known here, so any run of non-word characters in a name matches any other such run.
 */
function anyOf(names: string[]): RegExp {
  const patterns = names.map((name) => name.replaceAll(/\W+/g, String.raw`\W{1,256}`));
  return new RegExp(String.raw`(?<![a-z_])(?:${[...new Set(patterns)].join("|")})(?!\w)`, "i");
}
