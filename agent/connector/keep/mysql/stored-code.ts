/**
 * The routines, triggers, views and sequences that an account can see. They show what a statement may do beyond what
 * its own text says. Spec: KEEP-3
 */
import { findUserVariables } from "./sql-text.ts";

export interface StoredProgram {
  /** The name through which a statement runs the program. For a trigger, this is its table. */
  name: string;
  kind: string;
  /** The source without comments and strings, or null if the account may not read it. */
  code: string | null;
}

/** A SET that is neither part of an UPDATE or a type, nor the assignment of one column in a trigger. */
const SETS_SOMETHING = /(?<!\b(?:update\b[^;]{0,512}|character ))\bset\b(?! new\.[^,;]*(?:;|$))/i;
const CHANGES_STATE = /@|\b(?:call|temporary|last_insert_id|sys)\b/i;

export class StoredCode {
  /** The quoted and qualified names of the sequences. */
  readonly sequences: string[];
  /** The user variables that functions and triggers may assign with `:=` inside expressions. */
  readonly assignedVariables: string[];
  readonly hasHiddenFunction: boolean;
  /** A pattern for the names of all packages, or null if there are none. */
  readonly packages: RegExp | null;
  /** Whether a snapshot may miss something: the account cannot read all programs, or one may take a named lock. */
  readonly mayHideState: boolean;
  /** Whether a statement other than CALL may change a session's state by running a program. Spec: KEEP-8 */
  readonly mayChangeState: boolean;
  readonly #programs: StoredProgram[];
  readonly #extendedPatterns = new Map<string, RegExp>();
  readonly #containsCache = new Map<string, boolean>();

  /** `isComplete` says that the account can run no trigger or view that is missing from `programs`. */
  constructor(programs: StoredProgram[], sequences: string[], isComplete = true) {
    this.#programs = programs;
    this.mayHideState = !isComplete || programs.some(({ code }) => code === null || /get_lock/i.test(code));
    this.mayChangeState = programs.some(
      ({ kind, code }) =>
        kind.startsWith("PACKAGE") ||
        (kind !== "PROCEDURE" && (code === null || CHANGES_STATE.test(code) || SETS_SOMETHING.test(code))),
    );
    this.sequences = sequences;
    const assigning = programs.filter(({ kind, code }) => kind !== "PROCEDURE" && code?.includes(":="));
    this.assignedVariables = [
      ...new Set(assigning.flatMap(({ code }) => findUserVariables(code ?? "").map(({ name }) => name))),
    ];
    this.hasHiddenFunction = programs.some(({ kind, code }) => kind === "FUNCTION" && code === null);
    const packages = programs.filter(({ kind }) => kind.startsWith("PACKAGE")).map(({ name }) => name);
    this.packages = packages.length > 0 ? buildNamePattern(packages) : null;
  }

  /** Whether any program may contain a match for the pattern. A program with hidden source counts as a match. */
  mayContain(pattern: RegExp): boolean {
    const contains = ({ kind, code }: StoredProgram): boolean =>
      kind !== "VIEW" && (code === null || code.search(pattern) >= 0);
    const isContained = this.#containsCache.get(pattern.source) ?? this.#programs.some(contains);
    this.#containsCache.set(pattern.source, isContained);
    return isContained;
  }

  /** Extends the pattern with the names of all programs that contain a match, directly or through other programs. */
  extendWithCallers(pattern: RegExp, suspectsHidden: boolean): RegExp {
    const key = `${suspectsHidden} ${pattern.source}`;
    const known = this.#extendedPatterns.get(key);
    if (known) return known;
    const names: string[] = [];
    for (let [others, sought] = [this.#programs, pattern]; ;) {
      const matches = ({ code }: StoredProgram): boolean => (code === null ? suspectsHidden : sought.test(code));
      const found = new Set(others.filter(matches));
      if (found.size === 0) break;
      const more = [...found].map(({ name }) => name);
      names.push(...more);
      [others, sought] = [others.filter((program) => !found.has(program)), buildNamePattern(more)];
    }
    const extended =
      names.length > 0 ? new RegExp(`${pattern.source}|${buildNamePattern(names).source}`, "i") : pattern;
    this.#extendedPatterns.set(key, extended);
    return extended;
  }
}

/**
 * The client's character set is not known here, so any run of non-word characters in a name matches any other such run.
 */
function buildNamePattern(names: string[]): RegExp {
  const patterns = names.map((name) => name.replaceAll(/\W+/g, String.raw`\W{1,256}`));
  return new RegExp(String.raw`(?<![a-z_])(?:${[...new Set(patterns)].join("|")})(?!\w)`, "i");
}
