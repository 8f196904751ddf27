/** The routines, triggers, views and sequences that an account sees: what its statements may do beyond their texts. Spec: KEEP-3 */
import { type Questions, quoted } from "./questions.ts";
import { codeOf, variablesIn } from "./sql-text.ts";

const NOT_THE_SERVERS = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/** MariaDB opens each table to find these. An account that sees more databases is asked about its present one only. */
const MAX_DATABASES = 32;

interface Program {
  /** The word by which a statement runs it: of a trigger, its table. */
  name: string;
  kind: string;
  /** Without comments and strings; null if the account may not read it. */
  code: string | null;
}

export class StoredCode {
  /** As a statement names them. */
  readonly sequences: string[];
  /** Those that functions and triggers assign within expressions. */
  readonly assignedVariables: string[];
  readonly hasHiddenFunction: boolean;
  /** Matches their names; null if there is none. */
  readonly packages: RegExp | null;
  readonly #programs: Program[];
  readonly #ways = new Map<string, RegExp>();

  private constructor(programs: Program[], sequences: string[]) {
    this.#programs = programs;
    this.sequences = sequences;
    const assigning = programs.filter(({ kind, code }) => kind !== "PROCEDURE" && code?.includes(":="));
    this.assignedVariables = assigning.flatMap(({ code }) => variablesIn(code ?? "").map(({ name }) => name));
    this.hasHiddenFunction = programs.some(({ kind, code }) => kind === "FUNCTION" && code === null);
    const packages = programs.filter(({ kind }) => kind.startsWith("PACKAGE")).map(({ name }) => name);
    this.packages = packages.length > 0 ? anyOf(packages) : null;
  }

  static async ask(questions: Questions): Promise<StoredCode> {
    const count = `SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name ${NOT_THE_SERVERS}`;
    const [[databases] = []] = await questions.rows("the list of databases", count);
    const near = Number(databases) > MAX_DATABASES ? "= DATABASE()" : NOT_THE_SERVERS;
    const from = (table: string, column: string): string => `FROM information_schema.${table} WHERE ${column}_schema`;
    const [routines, triggers, views, sequences] = await questions.ask("the list of stored programs", [
      `SELECT routine_name, routine_type, routine_definition ${from("routines", "routine")} ${NOT_THE_SERVERS}`,
      `SELECT event_object_table, 'TRIGGER', action_statement ${from("triggers", "event_object")} ${near}`,
      `SELECT table_name, 'VIEW', view_definition ${from("views", "table")} ${near} AND view_definition <> ''`,
      ...(questions.dialect.isMariadb
        ? [`SELECT table_schema, table_name ${from("tables", "table")} ${near} AND table_type = 'SEQUENCE'`]
        : []),
    ]);
    const programs = [routines, triggers, views]
      .flatMap((reply) => reply?.rows ?? [])
      .map(([name, kind, text]) => ({ name: name ?? "", kind: kind ?? "", code: text ? codeOf(text) : null }));
    return new StoredCode(
      programs,
      sequences?.rows.map((row) => row.map((name) => quoted(name ?? "")).join(".")) ?? [],
    );
  }

  /** Whether some program may hold these words. */
  mayHold(words: RegExp): boolean {
    return this.#programs.some(({ kind, code }) => kind !== "VIEW" && (code === null || code.search(words) >= 0));
  }

  /** Matches these words, and the names of all programs that lead to them. */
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

/** A client's character set is not known here, so anything may stand for what is not a plain letter. */
function anyOf(names: string[]): RegExp {
  const patterns = names.map((name) => name.replaceAll(/\W+/g, String.raw`\W{1,256}`));
  return new RegExp(String.raw`(?<![a-z_])(?:${[...new Set(patterns)].join("|")})(?!\w)`, "i");
}
